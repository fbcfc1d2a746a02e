//! Search indexes and the results of FT.SEARCH.

use super::{Site, totals};
use crate::cluster_tool::harness::RUSSET;

#[test]
fn queries_wait_for_background_indexing() {
    let count = "a FT.SEARCH i * LIMIT 0 0\n".repeat(20);
    let fill = "for_i=1,20000_do_redis.call('hset','d'..i,'n',i,'t','word'..i)_end";
    let site = Site::of(&format!(
        "a EVAL {fill} 0 \n a FT.CREATE i SCHEMA n NUMERIC \n {count} a FT.ALTER i SCHEMA ADD t TEXT \n {}",
        count.replace('*', "word*")
    ));
    assert_eq!(totals(&site.report("--timeout 60", 0)), [43, 0, 0]);

    let mut site = Site::of(&count);
    site.lab.start(0, RUSSET, "--cluster-enabled no");
    site.lab.ok("ping @0 --wait 55");
    site.lab.call::<()>(0, "FT.CREATE i SCHEMA n NUMERIC t TEXT");
    redis::cmd("EVAL").arg(fill.replace('_', " ")).arg(0).exec(&mut site.lab.connect(0)).expect("documents");
    site.lab.call::<()>(0, "SAVE");
    assert_eq!(totals(&site.report("--rdb 0/dump.rdb --timeout 60", 0)), [20, 0, 0]);
}
