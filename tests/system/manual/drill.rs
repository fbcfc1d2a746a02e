//! The manual's restore drill against a real S3 server: as printed, and with each of the faults that it lists.

use std::fs;

use super::ROOT;
use super::examples::run_text;
use crate::s3::S3Server;

const PAGE: &str = "docs/operations/restore-drill.md";
const SETUP: &str = r#"```sh
PATH=$PATH:$S3_TOOLS
ln -s "$BUCKET_SCRIPT" bin/russet-bucket
```"#;

/// If this backup were restored, the drill would miss a key.
const SECOND_BACKUP: &str = "
russet cli 7000 $as_shop -c -e DEL shop:cart:1
russet cluster backup 7000 backups --keep 7 --cluster-name drill $as_backup
second=$(ls backups | tail -n 1)
";

/// The small label arrives, while the shards' files would take minutes. `timeout` forms a process group.
const KILLED_UPLOAD: &str = "
RCLONE_BWLIMIT_FILE=100b timeout 200 russet-bucket upload backups offsite:backups/drill &
upload=$!
rclone lsf offsite:backups/drill/$second | grep schedule    # prints schedule.json
kill -KILL -- -$upload
";

const DAMAGED_OBJECT: &str = "
russet-bucket upload backups offsite:backups/drill
tr a b <backups/$second/russet-shard-002.rdb >damaged
rclone copyto --ignore-times damaged offsite:backups/drill/$second/russet-shard-002.rdb
if russet-bucket upload backups offsite:backups/drill 2>errors; then exit 1; fi
grep 'russet-shard-002.rdb differs' errors
";

#[test]
fn a_lost_site_is_restored_from_the_bucket() {
    run_drill(None);
}

#[test]
fn a_lost_site_is_restored_after_a_killed_upload() {
    run_drill(Some(KILLED_UPLOAD));
}

#[test]
fn a_lost_site_is_restored_despite_a_damaged_object() {
    run_drill(Some(DAMAGED_OBJECT));
}

fn run_drill(fault: Option<&str>) {
    let Some(s3) = S3Server::start() else { return };
    let page = fs::read_to_string(format!("{ROOT}/{PAGE}")).expect("the page");
    let (backup, recovery) = page.split_once("## Lose the site").expect("a heading");
    let fault = fault.map(|commands| format!("```sh{SECOND_BACKUP}{commands}```")).unwrap_or_default();
    let mut timeout = s3.command("timeout");
    timeout.env("S3_TOOLS", &s3.tools).env("BUCKET_SCRIPT", format!("{ROOT}/deploy/helm/russet/files/bucket"));
    run_text(PAGE, &[SETUP, backup, &fault, recovery].join("\n"), timeout);
}
