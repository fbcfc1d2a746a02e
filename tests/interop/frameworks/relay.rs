//! Frameworks without Sentinel support, given only the URL of a relay, through failovers.

use std::process::{Command, Stdio};

use super::application::Application;
use crate::client::Conn;
use crate::scripts;
use crate::server::{Server, ServerProcess, free_port};
use crate::six::RUSSET;
use crate::wait::wait_until;

/// The applications are those of the proxy port. Their workers stay connected through both failovers.
#[test]
fn caches_and_queues_work_through_a_crash_and_a_failover_by_command() {
    let mut first = Server::start(RUSSET, &["--repl-diskless-sync-delay", "0"]);
    let first_port = first.port().to_string();
    let replica_options = ["--repl-diskless-sync-delay", "0", "--replicaof", "127.0.0.1", &first_port];
    let replicas = [(); 2].map(|()| Server::start(RUSSET, &replica_options));
    wait_until("the replicas are connected", || Conn::to(&first).info("connected_slaves") == 2);
    let config = first.dir().join("sentinel.conf");
    let lines = format!("sentinel monitor m 127.0.0.1 {first_port} 1\nsentinel down-after-milliseconds m 5000\n");
    std::fs::write(&config, lines).expect("a configuration");
    let sentinel = Server::start(RUSSET, &[&config.display().to_string(), "--sentinel"]);

    let port = free_port();
    let mut command = Command::new(RUSSET);
    command.args(["sentinel", "relay", "--master-name=m", &format!("--listen={port}"), &sentinel.port().to_string()]);
    command.stdout(Stdio::null());
    let _relay = ServerProcess::spawn(command);
    let master_port = || {
        let mut connection = redis::Client::open(("127.0.0.1", port))?.get_connection()?;
        redis::cmd("CONFIG").arg(&["GET", "port"]).query::<(String, u16)>(&mut connection).map(|(_, port)| port)
    };
    let await_successor = |former: u16| wait_until("the next master", || master_port().is_ok_and(|new| new != former));
    wait_until("the relay has a master", || master_port().is_ok());

    let python = || scripts::python("interop/frameworks/proxy_applications.py", "RUSSET_TEST_FRAMEWORKS_PYTHON");
    let node = scripts::node("interop/frameworks/proxy_bullmq.cjs", "RUSSET_TEST_FRAMEWORKS_NODE_DIR");
    let mut applications = [("django", python()), ("celery", python()), ("rq", python()), ("bullmq", node)]
        .map(|(name, command)| Application::start(name, command, port));
    let mut run_round = || {
        for application in &mut applications {
            application.run_round();
        }
    };
    run_round();

    await_replicas(&first, &replicas);
    first.process.kill();
    await_successor(first.port());
    run_round();

    let second_port = master_port().expect("a master");
    await_replicas(replicas.iter().find(|server| server.port() == second_port).expect("a server"), &replicas);
    wait_until("a failover starts", || Conn::to(&sentinel).ask_inline("SENTINEL FAILOVER m") == "+OK");
    await_successor(second_port);
    run_round();
    for application in applications {
        application.finish();
    }
}

fn await_replicas(master: &Server, replicas: &[Server]) {
    let offset = Conn::to(master).info("master_repl_offset");
    for replica in replicas {
        wait_until("a replica has all writes", || Conn::to(replica).info("master_repl_offset") >= offset);
    }
}
