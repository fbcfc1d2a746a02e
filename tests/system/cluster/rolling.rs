//! Every node is restarted, one after another, and clients notice nothing.

use super::Script;
use crate::scripts;
use crate::six::Six;

#[test]
fn clients_see_no_error_while_every_node_is_restarted() {
    let mut six = Six::start();
    let mut load =
        Script::start("redis-py", scripts::python("system/cluster/rolling.py", "RUSSET_TEST_PYTHON"), &six.ports());
    load.await_writing();
    for index in 0..6 {
        let was_master = six.is_master(index);
        six.terminate(index);
        if was_master {
            let masters = (0..6).filter(|other| *other != index && six.is_master(*other)).count();
            assert_eq!(masters, 3, "a replica took over before node {index} ended");
        }
        six.restart(index);
        six.until("the node is back", |six| six.is_replica_in_step(index));
    }
    load.tell();
    load.finish();
}
