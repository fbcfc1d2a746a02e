//! A tool that migrates one list's slot key by key while other things happen. After an error it starts again with the current
//! masters, as an operator would.

use russet_core::base::Slot;

use crate::request;
use crate::world::{PORT, World};

const TIMEOUT_US: u64 = 6_000_000;
const RETRY_US: u64 = 1_500_000;
const STEPS: usize = 5;

pub struct Reshard {
    key: &'static str,
    /// The source's and the target's shard.
    shards: [usize; 2],
    /// Their masters in this attempt, each with its ID.
    masters: Option<[(usize, String); 2]>,
    step: usize,
    /// The tool is killed after so many steps, and leaves the slot open.
    steps_left: usize,
    attempts_left: usize,
    connection: Option<u64>,
    /// The timeout of the current step, or the start of the next one.
    due_us: u64,
}

impl Reshard {
    pub fn new(key: &'static str, source: usize, target: usize, steps: usize) -> Reshard {
        let shards = [source, target];
        Reshard {
            key,
            shards,
            masters: None,
            step: 0,
            steps_left: steps,
            attempts_left: 4,
            connection: None,
            due_us: 0,
        }
    }

    /// False once the tool has exited.
    pub fn advance(&mut self, world: &mut World) -> bool {
        if let Some(connection) = self.connection {
            let reply = world.inboxes.get(&connection).filter(|reply| reply.ends_with(b"\r\n"));
            if reply.is_none() && !world.hung_up.contains(&connection) && world.now_us < self.due_us {
                return true;
            }
            let has_succeeded = reply.is_some_and(|reply| reply.starts_with(b"+"));
            world.leave(connection);
            self.connection = None;
            if has_succeeded {
                (self.step, self.steps_left, self.due_us) = (self.step + 1, self.steps_left - 1, 0);
            } else {
                self.retry(world);
            }
        }
        if self.step == STEPS || self.steps_left == 0 || self.attempts_left == 0 {
            return false;
        }
        if world.now_us >= self.due_us && self.send_step(world).is_none() {
            self.retry(world);
        }
        true
    }

    fn retry(&mut self, world: &mut World) {
        (self.step, self.masters, self.attempts_left) = (0, None, self.attempts_left - 1);
        self.due_us = world.now_us + world.rng.below(RETRY_US);
    }

    fn send_step(&mut self, world: &mut World) -> Option<()> {
        if self.masters.is_none() {
            self.masters = Some([master_of(world, self.shards[0])?, master_of(world, self.shards[1])?]);
        }
        let [(source, source_id), (target, target_id)] = self.masters.as_ref()?;
        let (key, slot) = (self.key, Slot::of_key(self.key.as_bytes()));
        // The command takes effect on either master, so the order of the last two steps varies with the target.
        let last = if target % 2 == 0 { [target, source] } else { [source, target] };
        let (node, command) = match self.step {
            0 => (target, format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}")),
            1 => (source, format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}")),
            2 => (source, format!("MIGRATE 10.0.0.{} {PORT} {key} 0 1000 REPLACE", target + 1)),
            step => (last[step - 3], format!("CLUSTER SETSLOT {slot} NODE {target_id}")),
        };
        let connection = world.connect(*node)?;
        russet_core::base::log::notice(&format!("The test sends {command} to node {node}"));
        world.send(connection, &request(&command.split(' ').collect::<Vec<_>>()));
        (self.connection, self.due_us) = (Some(connection), world.now_us + TIMEOUT_US);
        Some(())
    }
}

/// Any node that regards itself as the shard's master, which may have been replaced.
fn master_of(world: &mut World, shard: usize) -> Option<(usize, String)> {
    let myself = |node| world.cluster(node).map(|cluster| cluster.nodes().myself()).filter(|node| node.is_master());
    let masters: Vec<_> =
        (shard..world.nodes()).step_by(3).filter_map(|node| Some((node, myself(node)?.id.to_string()))).collect();
    let index = world.rng.below(masters.len().max(1) as u64) as usize;
    masters.into_iter().nth(index)
}
