//! The procedure of docs/operations/second-site.md. Nodes 0 to 2 are the first site, and nodes 3 to 5 the second.

use super::{KEYS, beside_redis, serves, start};

#[test]
fn the_first_site_returns_after_a_takeover_without_discarding_writes() {
    beside_redis(|program| {
        let mut six = start(program, &["--cluster-replica-no-failover", "yes"]);
        let old_ids: [String; 3] = [0, 1, 2].map(|node| six.ask(node, "CLUSTER MYID"));
        for node in 0..3 {
            six.kill(node);
        }
        for node in 3..6 {
            six.ask::<()>(node, "CLUSTER FAILOVER TAKEOVER");
        }
        six.until("each new master knows the others", |six| {
            (3..6).all(|node| {
                let text: String = six.ask(node, "CLUSTER NODES");
                !text.contains("slave")
            })
        });
        for node in 3..6 {
            for id in &old_ids {
                // Gossip may have spread the command already.
                let _ = six.try_ask::<()>(node, &format!("CLUSTER FORGET {id}"));
            }
        }
        six.until_members(&[3, 4, 5]);
        for (node, key) in (3..6).zip(KEYS) {
            six.until("the second site serves", |six| serves(six, node));
            six.ask::<()>(node, &format!("SET {key} 2"));
        }

        // An old master that starts by mistake has no effect on the second site, whatever its epoch.
        let path = six.dir(0).join("nodes.conf");
        let text = std::fs::read_to_string(&path).expect("nodes.conf");
        assert!(text.contains(" 1 connected 0-5460"), "{text}");
        std::fs::write(&path, text.replace(" 1 connected 0-5460", " 1000 connected 0-5460")).expect("nodes.conf");
        six.restart(0);
        six.until("the old master has reached the second site", |six| {
            six.try_ask::<String>(0, "CLUSTER NODES").is_ok_and(|text| !text.contains("slave"))
        });
        six.kill(0);

        for (node, key) in KEYS.into_iter().enumerate() {
            std::fs::remove_dir_all(six.dir(node)).expect("the old files");
            std::fs::create_dir(six.dir(node)).expect("an empty directory");
            six.restart(node);
            six.until("the node listens", |six| six.is_master(node));
            six.introduce(&[node], 3);
            six.replicate(node, node + 3);
            assert_eq!(six.get(node + 3, key), "2");
        }
        six.until_members(&[0, 1, 2, 3, 4, 5]);
        for (node, key) in KEYS.into_iter().enumerate() {
            six.take_over(node, node + 3);
            six.until("the first site serves", |six| serves(six, node));
            assert_eq!(six.get(node, key), "2");
        }
    });
}
