//! CACHE.STATS on replicas and on the proxy port, through a slot migration and a full sync.

use crate::proxy::{call, cluster_of_seed, migrate_b};
use crate::world::{PROXY_PORT, World};

/// The named figures of a prefix, separated by spaces.
fn figures(world: &mut World, client: u64, prefix: &str, names: &str) -> String {
    let reply = call(world, client, "CACHE.STATS");
    let (_, row) = reply.split_once(&format!("prefix {prefix} ")).expect(&reply);
    let value = |name| row.split(' ').skip_while(|word| *word != name).nth(1).expect(name).trim_start_matches(':');
    names.split(' ').map(value).collect::<Vec<_>>().join(" ")
}

#[test]
fn the_proxy_port_reports_all_shards_with_the_permissions_of_its_client() {
    let world = &mut cluster_of_seed(1, &[("maxmemory", "1000000000"), ("maxmemory-policy", "allkeys-lru")]);
    let client = world.connect_to(5, PROXY_PORT).unwrap();
    call(world, client, "MSET a:{b} 1 a:{c} 1 a:{d} 1 secret:1 1; DEL a:{d}; MGET a:{b} a:{c} a:{d}");
    let names = "hits misses misses_deleted keys inserted_keys";
    assert_eq!(figures(world, client, "a:", names), "2 1 1 2 3");
    migrate_b(world, 0, 1);
    call(world, client, "HELLO 3");
    assert_eq!(figures(world, client, "a:", names), "2 1 1 2 3");
    for node in 0..6 {
        let direct = world.connect(node).unwrap();
        assert_eq!(call(world, direct, "ACL SETUSER u on >pw +@read ~a:*"), "+OK");
    }
    let reply = call(world, client, "AUTH u pw; CACHE.STATS");
    assert!(reply.contains("prefix a: ") && reply.contains("prefix _ ") && !reply.contains("secret"), "{reply}");
    assert!(reply.contains("sizing %4 reliable :0 maxmemory :3000000000"), "{reply}");
}

#[test]
fn a_replica_reports_its_own_reads_and_does_not_guess_why_its_master_removed_a_key() {
    let world = &mut cluster_of_seed(1, &[]);
    let (client, replica) = (world.connect_to(5, PROXY_PORT).unwrap(), world.connect(3).unwrap());
    call(world, client, "MSET a:{b}1 v a:{b}2 v a:{c}1 v a:{c}2 v; SET a:{b}3 v PX 10; DEL a:{b}2; GET a:{b}1");
    call(world, replica, "READONLY; MGET a:{b}1 a:{b}2 a:{b}3");
    let names = "hits misses_expired misses_unknown misses_deleted inserted_keys keys";
    assert_eq!(figures(world, replica, "a:", names), "1 1 1 0 0 1");
    let master = world.cluster(1).unwrap().nodes().myself().id.to_string();
    assert_eq!(call(world, replica, &format!("CLUSTER REPLICATE {master}")), "+OK");
    world.run_for(10_000);
    assert_eq!(figures(world, replica, "a:", names), "1 1 1 0 0 2");
}
