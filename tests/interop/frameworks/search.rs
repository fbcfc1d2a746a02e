//! Libraries that need JSON and search, on a single server and on a cluster of three masters and three replicas.
//! `scripts/test --extended` installs the versions in search-requirements.txt.

use crate::six::Six;
use crate::{scripts, suite};

#[test]
fn redis_om_works_on_a_server_and_a_cluster() {
    run("redis_om_suite.py");
}

#[test]
fn the_semantic_cache_of_redisvl_works_on_a_server_and_a_cluster() {
    run("redisvl_suite.py");
}

#[test]
fn langgraph_works_on_a_server_and_a_cluster() {
    run("langgraph_suite.py");
}

fn run(script: &str) {
    let command = || scripts::python(&format!("interop/frameworks/{script}"), "RUSSET_TEST_SEARCH_PYTHON");
    suite::run(command(), script);
    let cluster = Six::start();
    suite::run_against(cluster.ports()[0], command(), &format!("{script} on a cluster"));
}
