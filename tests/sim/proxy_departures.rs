//! Clients of the proxy port that time out and leave while a master or their own node is frozen, with or without a failover.

use crate::proxy::{call, cluster_of_seed, read, send};
use crate::world::{PROXY_PORT, World};
use crate::{each_of_seeds, is_whole};

/// A key of each master.
const KEYS: [&str; 3] = ["b", "c", "d"];
/// The documented half second, with the period of the cron and the network's delay.
const RELEASE_MS: u64 = 800;
const CLIENTS: u64 = 6;

#[test]
fn departed_clients_of_a_frozen_master_are_released_and_undo_no_write() {
    each_of_seeds(12, |seed| assert_eq!(violations(seed), [""; 0], "seed {seed}"));
}

#[test]
fn a_frozen_node_forwards_only_the_requests_of_clients_that_still_wait() {
    for (freeze_ms, expected) in [(500, "old"), (1500, "new"), (8000, "new")] {
        for requests in ["SET b old", "GET c; PING; MSET b old c old", "MULTI; SET b old; EXEC"] {
            let world = &mut cluster_of_seed(1, &[]);
            let [departing, patient, writer] = [5, 5, 4].map(|node| world.connect_to(node, PROXY_PORT).unwrap());
            call(world, departing, "MGET b c d");
            world.pause(5, freeze_ms);
            send(world, patient, "INCR d; INCR d");
            send(world, departing, requests);
            world.leave(departing);
            assert_eq!(call(world, writer, "SET b new"), "+OK");
            assert_eq!(read(world, patient, freeze_ms + 200), ":1 :2");
            assert_eq!(call(world, writer, "GET b"), expected, "{requests} after {freeze_ms} ms");
            assert_eq!(world.node(5).unwrap().server.proxy.client_count(), 1);
        }
    }
}

#[test]
fn a_frozen_node_does_not_retry_the_refused_writes_of_a_departed_client() {
    let world = &mut cluster_of_seed(1, &[]);
    let [departing, writer] = [5, 4].map(|node| world.connect_to(node, PROXY_PORT).unwrap());
    call(world, departing, "GET b");
    crate::ask(world, 0, &["CLIENT", "PAUSE", "50", "WRITE"]);
    send(world, departing, "SET b old; SET b older");
    world.run_for(10);
    world.pause(5, 1500);
    world.leave(departing);
    send(world, writer, "SET b new");
    assert_eq!(read(world, writer, 3000), "+OK");
    assert_eq!(call(world, writer, "GET b"), "new");
}

fn violations(seed: u64) -> Vec<String> {
    let world = &mut cluster_of_seed(seed, &[]);
    let frozen = world.rng.below(3) as usize;
    let entry = (frozen + 1 + world.rng.below(5) as usize) % 6;
    let (stalled, healthy) = (KEYS[frozen], KEYS[(frozen + 1 + world.rng.below(2) as usize) % 3]);
    let connect = |world: &mut World| world.connect_to(entry, PROXY_PORT).unwrap();
    let (patient, writer) = (connect(world), connect(world));
    if world.rng.below(2) == 0 {
        call(world, patient, "MGET b c d");
    }
    let freeze_ms = 1800 + world.rng.below(4000);
    world.pause(frozen, freeze_ms);
    send(world, patient, &format!("EXISTS {stalled}; PING"));
    for number in 0..CLIENTS {
        let (client, sender) = (connect(world), connect(world));
        let reads = format!("GET {stalled}; ").repeat([1, 1, 3, 200][world.rng.below(4) as usize]);
        let barrier = ["", "", "PING; ", "DBSIZE; "][world.rng.below(4) as usize];
        send(world, client, &format!("{reads}{barrier}SET {{{healthy}}}{number} old"));
        // This client needs no frozen master, so all its writes must execute.
        send(world, sender, &vec![format!("INCR {healthy}"); 50].join("; "));
        world.leave(sender);
        let timeout_ms = world.rng.below(120);
        world.run_for(timeout_ms);
        world.leave(client);
    }
    world.run_for(RELEASE_MS);
    let mut found = Vec::new();
    if let count @ 3.. = world.node(entry).unwrap().server.proxy.client_count() {
        found.push(format!("{} departed clients are still counted", count - 2));
    }
    (0..CLIENTS).for_each(|number| send(world, writer, &format!("SET {{{healthy}}}{number} new")));
    world.run_for(freeze_ms);
    assert!(world.run_until(30_000, is_whole));
    assert_eq!(read(world, patient, 1500), ":0 +PONG");
    assert_eq!(read(world, writer, 0), ["+OK"; CLIENTS as usize].join(" "));
    assert_eq!(call(world, writer, &format!("GET {healthy}")), (50 * CLIENTS).to_string());
    let undone = (0..CLIENTS).filter(|number| call(world, writer, &format!("GET {{{healthy}}}{number}")) != "new");
    found.extend(undone.map(|number| format!("client {number} has undone a later write")));
    found
}
