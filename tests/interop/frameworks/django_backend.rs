//! The cache backends of docs/applications/russet_cache.py, with the settings that django.md shows.

use std::thread;

use super::application::Application;
use crate::client::Conn;
use crate::scripts;
use crate::server::Server;
use crate::six::{RUSSET, Six};
use crate::wait::wait_until;

#[test]
fn one_server_works_through_a_restart() {
    let mut server = Server::start(RUSSET, &[]);
    let mut application = start("RussetCache", &[(6379, server.port())]);
    application.run_round();

    server.process.kill();
    // The second round begins while the server is down.
    thread::scope(|scope| {
        scope.spawn(|| application.run_round());
        server.process.restart();
    });
    application.finish();
}

#[test]
fn a_cluster_works_through_a_failover() {
    let mut six = Six::start_with(&["--cluster-node-timeout", "3000"]);
    six.until_candidate(3, 0);
    let ports = six.ports();
    let mut application = start("RussetClusterCache", &[(7000, ports[0]), (7001, ports[1]), (7002, ports[2])]);
    application.run_round();

    six.kill(0);
    application.run_round();
    assert!(six.is_master(3));
    application.finish();
}

#[test]
fn sentinel_works_through_a_failover() {
    let mut master = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    let master_port = master.port().to_string();
    let replica = Server::start(RUSSET, &["--replicaof", "127.0.0.1", &master_port]);
    wait_until("the replica is in sync", || Conn::to(&replica).ask_inline("INFO replication").contains("status:up"));
    let config = master.dir().join("sentinel.conf");
    let lines = format!(
        "sentinel monitor mymaster 127.0.0.1 {master_port} 1\nsentinel down-after-milliseconds mymaster 3000\n"
    );
    std::fs::write(&config, lines).expect("a configuration");
    let sentinel = Server::start(RUSSET, &[&config.display().to_string(), "--sentinel"]);
    let mut application = start("RussetSentinelCache", &[26379, 26380, 26381].map(|shown| (shown, sentinel.port())));
    application.run_round();

    master.process.kill();
    application.run_round();
    assert!(Conn::to(&replica).ask_inline("INFO replication").contains("role:master"));
    application.finish();
}

/// Starts django_backend.py with the page's settings for a backend. Each pair is a port of the page and its substitute.
fn start(backend: &'static str, ports: &[(u16, u16)]) -> Application {
    let mut blocks = include_str!("../../../docs/applications/django.md").split("```python\n");
    let block = blocks.find(|block| block.contains(&format!("\"russet_cache.{backend}\""))).expect("the settings");
    let (settings, _) = block.split_once("```").expect("the end of the block");
    let addresses = regex::Regex::new(r"127\.0\.0\.1:(\d+)").expect("a pattern");
    let settings = addresses.replace_all(settings, |found: &regex::Captures| {
        let (_, port) = ports.iter().find(|(shown, _)| shown.to_string() == found[1]).expect("a substitute");
        format!("127.0.0.1:{port}")
    });
    let mut command = scripts::python("interop/frameworks/django_backend.py", "RUSSET_TEST_DJANGO_PYTHON");
    command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/docs/applications"));
    command.env("CACHE_SETTINGS", &*settings);
    Application::start(backend, command, ports[0].1)
}
