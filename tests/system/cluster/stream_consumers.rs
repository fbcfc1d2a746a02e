//! Slots move while the consumers of their streams are blocked.

use super::{SECOND_SLOT, Script};
use crate::scripts;
use crate::six::Six;

/// The slots of the three tags, in the order of their masters.
const SLOTS: [u16; 3] = [3300, SECOND_SLOT, 15495];
/// Each tag has a consumer with a cluster client, and one on the proxy port.
const CONSUMERS_PER_SLOT: usize = 2;

#[test]
fn blocked_consumers_see_no_error_while_their_slots_migrate() {
    let mut six = Six::start_with(&["--proxy-port", "{free_port}"]);
    let (_, proxy_port): (String, u16) = six.ask(5, "CONFIG GET proxy-port");
    let command = scripts::python("system/cluster/stream_consumers.py", "RUSSET_TEST_PYTHON");
    let mut script = Script::start("redis-py", command, &[six.ports()[0], proxy_port]);
    script.await_writing();
    for (owner, slot) in SLOTS.into_iter().enumerate() {
        let other = (owner + 1) % 3;
        await_consumers(&mut six, owner, CONSUMERS_PER_SLOT);
        six.move_slot(slot, owner, other);
        await_consumers(&mut six, other, 2 * CONSUMERS_PER_SLOT);
        six.move_slots((slot, slot), other, owner);
    }
    script.tell();
    script.finish();
}

fn await_consumers(six: &mut Six, node: usize, count: usize) {
    let line = format!("\nblocked_clients:{count}\r");
    six.until("the consumers are blocked", |six| six.ask::<String>(node, "INFO clients").contains(&line));
}
