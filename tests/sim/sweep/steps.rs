//! Every fault at every step of a procedure. A step is a message between two nodes, or a file operation.
//!
//! A first run without faults lists the steps. Each case replays that run up to its step. The victim is the sender or
//! the receiver of the message, or the node that performs the operation. Any other node is between two of its own steps
//! then, so another case covers it.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;

use russet_core::base::log;

use super::deployment::{ALWAYS, DETECTION_MS, Deployment, PARTIAL_COVERAGE, SYNCHRONOUS, Topology};
use super::procedures::{EVERYSEC, Procedure};
use super::progress::{self, Expected, Link, Shard};
use super::redis_event_loop::{self, Circumstances};
use super::{Case, Checked, run_cases};
use crate::episodes::{is_master, isolate};
use crate::file_faults::{Effect, FileFaults, Operation, State};
use crate::network::Verdict;
use crate::scene::A;
use crate::world::{Delivery, World};
use crate::{ask, find};

/// The interval at which the clients run, and at which the beginning and the end of a procedure are checked.
const TICK_MS: u64 = 5;
/// Steps this close to a procedure's beginning or end count as part of it.
const MARGIN_MS: u64 = 25;
/// The longest time from a trigger to the end of an undisturbed procedure.
const PROCEDURE_MS_MAX: u64 = 30_000;
const SLOW_US: u64 = 1_500_000;
const DOWNTIME_US: u64 = 100_000;
/// A cluster starts with this many masters. The replica of master N is node `N + CLUSTER_MASTERS`.
const CLUSTER_MASTERS: usize = 3;
/// The number of keys that shard 0 has saved before the procedure. No fault may lose them.
const OLD_KEY_COUNT: usize = 50;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// SIGKILL. The node stays down.
    Kill,
    /// SIGKILL, and an immediate start.
    Restart,
    /// SIGKILL, and a start at the instant when the node's replica is promoted.
    RestartWhenReplaced,
    /// A power loss, and an immediate start.
    Reboot,
    Freeze,
    CutOff,
    /// The file operation takes `SLOW_US`.
    Slow,
    Hang,
    Fail,
}

const NODE_FAULTS: [Fault; 5] = [Fault::Kill, Fault::Restart, Fault::Reboot, Fault::Freeze, Fault::CutOff];
const FILE_FAULTS: [Fault; 3] = [Fault::Slow, Fault::Hang, Fault::Fail];

#[derive(Clone, Debug)]
enum Step {
    /// The message that is delivered after this many events.
    Message { event_count: u64, delivery: Delivery },
    /// A node's file operation with this index.
    File { node: usize, index: usize, operation: Operation },
}

struct StepCase {
    procedure: Procedure,
    step: Step,
    victim: usize,
    fault: Fault,
}

/// Runs the cases of these procedures.
pub fn sweep(title: &str, procedures: &[Procedure]) {
    let mut cases = Vec::new();
    for &procedure in procedures {
        for step in list_steps(procedure) {
            let (mut victims, faults) = match &step {
                Step::Message { delivery, .. } => (vec![delivery.from, delivery.to], NODE_FAULTS.to_vec()),
                Step::File { node, .. } => (vec![*node], [&NODE_FAULTS[..], &FILE_FAULTS].concat()),
            };
            victims.retain(|victim| procedure.participants.contains(victim));
            for victim in victims {
                let case_of = |fault| StepCase { procedure, step: step.clone(), victim, fault };
                cases.extend(faults.iter().copied().map(case_of));
                let is_cluster_master = procedure.topology == Topology::Cluster && victim < CLUSTER_MASTERS;
                if is_cluster_master {
                    cases.push(case_of(Fault::RestartWhenReplaced));
                }
            }
        }
    }
    run_cases(title, &cases, 100);
}

fn list_steps(procedure: Procedure) -> Vec<Step> {
    let mut run = Run::start(procedure);
    let timed_steps = Rc::new(RefCell::new(Vec::new()));
    let recorded = timed_steps.clone();
    let files = run.files.clone();
    let mut operation_counts = vec![0; files.len()];
    let mut event_count = 0;
    run.deployment.world.watchers.push(Box::new(move |world| {
        let mut recorded = recorded.borrow_mut();
        if let Some(delivery) = world.delivery {
            recorded.push((world.now_us, Step::Message { event_count, delivery }));
        }
        event_count += 1;
        for (node, count) in operation_counts.iter_mut().enumerate() {
            while let Some(operation) = files[node].operations.borrow().get(*count).cloned() {
                recorded.push((world.now_us, Step::File { node, index: *count, operation }));
                *count += 1;
            }
        }
        true
    }));
    while run.began_us.is_none() || !(procedure.has_ended)(&mut run.deployment.world) {
        run.tick();
    }
    for _ in 0..MARGIN_MS / TICK_MS {
        run.tick();
    }
    let first_us = run.began_us.expect("the procedure has ended") - MARGIN_MS * 1000;
    timed_steps.take().into_iter().filter(|(at_us, _)| *at_us >= first_us).map(|(_, step)| step).collect()
}

/// The part of a history that all cases of a procedure share.
struct Run {
    procedure: Procedure,
    deployment: Deployment,
    /// The file operations of each node since the trigger.
    files: Vec<Rc<FileFaults>>,
    triggered_us: u64,
    began_us: Option<u64>,
    /// For each server, whether it is a replica that has synced since it started or was demoted.
    has_synced: Rc<RefCell<Vec<bool>>>,
}

impl Run {
    fn start(procedure: Procedure) -> Run {
        let directives = [procedure.directives, &[PARTIAL_COVERAGE]].concat();
        let mut deployment = Deployment::start(procedure.topology, &directives, super::seed());
        let keys = old_keys();
        let words: Vec<&str> = ["MSET"].into_iter().chain(keys.iter().flat_map(|key| [key.as_str(); 2])).collect();
        assert_eq!(ask(&mut deployment.world, A, &words).as_deref(), Some("+OK"));
        assert_eq!(ask(&mut deployment.world, A, &["SAVE"]).as_deref(), Some("+OK"));
        let has_synced = track_syncs(&mut deployment);
        deployment.run(1200);
        let triggered_us = deployment.world.now_us;
        (procedure.trigger)(&mut deployment);
        let files = (0..deployment.world.nodes()).map(|node| deployment.world.intercept_files(node)).collect();
        if let Some(node) = procedure.resynced {
            has_synced.borrow_mut()[node] = false;
        }
        Run { procedure, deployment, files, triggered_us, began_us: None, has_synced }
    }

    fn tick(&mut self) {
        let Deployment { world, history, .. } = &mut self.deployment;
        assert!(world.now_us < self.triggered_us + PROCEDURE_MS_MAX * 1000, "{} does not end", self.procedure.name);
        let begins = self.began_us.is_none() && (self.procedure.has_begun)(world);
        if begins {
            self.began_us = Some(world.now_us);
        }
        if begins || self.procedure.is_busy {
            history.hurry();
        }
        self.deployment.run(TICK_MS);
    }

    /// The shards that Redis would serve with the current roles, if these nodes had failed.
    fn required_shards(&mut self, failed: &[usize]) -> Vec<usize> {
        let topology = self.procedure.topology;
        let link = |from, to| if failed.contains(&from) || failed.contains(&to) { Link::Down } else { Link::Up };
        let shards: Vec<Shard> = (0..topology.shard_count()).map(|shard| self.roles(shard, failed)).collect();
        let expected = match topology {
            Topology::Cluster => progress::in_cluster(&shards, link),
            Topology::Sentinel => vec![progress::under_sentinel(&shards[0], link)],
            Topology::Standalone if failed.is_empty() => vec![Expected::Stays],
            Topology::Standalone => vec![Expected::Unknown],
        };
        (0..expected.len()).filter(|shard| expected[*shard] != Expected::Unknown).collect()
    }

    fn roles(&mut self, shard: usize, failed: &[usize]) -> Shard {
        let topology = self.procedure.topology;
        let members: Vec<usize> = topology.servers().filter(|node| node % topology.shard_count() == shard).collect();
        let world = &mut self.deployment.world;
        let is_working_master =
            |node: &&usize| !failed.contains(node) && world.node(**node).is_some_and(|node| !node.server.is_replica());
        let working_master = members.iter().find(is_working_master);
        let failed_member = members.iter().find(|node| failed.contains(node));
        let master = *working_master.or(failed_member).unwrap_or(&shard);
        let replicas = members.into_iter().filter(|node| self.has_synced.borrow()[*node]).collect();
        Shard { master, replicas }
    }
}

fn old_keys() -> Vec<String> {
    (0..OLD_KEY_COUNT).map(|number| format!("{{b}}{number}")).collect()
}

/// Keeps `Run::has_synced` up to date.
fn track_syncs(deployment: &mut Deployment) -> Rc<RefCell<Vec<bool>>> {
    let flags = Rc::new(RefCell::new(vec![false; deployment.topology.servers().len()]));
    let tracked = flags.clone();
    deployment.world.watchers.push(Box::new(move |world| {
        for (node, has_synced) in tracked.borrow_mut().iter_mut().enumerate() {
            match world.node(node).and_then(|node| node.server.replication.master.as_ref()) {
                Some(master) => *has_synced |= master.is_up(),
                None => *has_synced = false,
            }
        }
        true
    }));
    flags
}

impl Case for StepCase {
    fn run(&self) -> Result<Checked, String> {
        let mut run = Run::start(self.procedure);
        let injection = self.arm(&mut run);
        while injection.began_us.get().is_none() {
            run.tick();
        }
        let fault_us = injection.began_us.get().expect("the fault has begun");
        run.deployment.history.hurry();
        run.deployment.run(DETECTION_MS);
        let checked = self.check_progress(&mut run, fault_us)?;

        injection.files.release();
        let recovered_us = run.deployment.recover()?;
        let Deployment { world, history, topology } = &mut run.deployment;
        for shard in 0..topology.shard_count() {
            let is_promised =
                |node, at_us| at_us > recovered_us || !self.may_lose(node, at_us, run.triggered_us, fault_us);
            history.check_writes_by_node(world, shard, is_promised)?;
        }
        let found = find(world, &[vec!["EXISTS".to_owned()], old_keys()].concat());
        if found != [format!(":{OLD_KEY_COUNT}")] {
            return Err(format!("old keys are lost: EXISTS replies {found:?}"));
        }
        let is_stall = matches!(self.fault, Fault::Slow | Fault::Hang);
        if is_stall && injection.files.has_blocked_loop.get() && !self.blocks_redis() {
            return Err("the operation blocks the event loop".to_owned());
        }
        Ok(checked)
    }
}

impl StepCase {
    /// Arranges that the fault begins at the step.
    fn arm(&self, run: &mut Run) -> Rc<Injection> {
        let files = run.files[self.victim].clone();
        let mut events_left = None;
        match self.step {
            Step::Message { event_count, .. } => events_left = Some(event_count),
            Step::File { index, .. } => files.state.set(State::Armed(index, self.fault.effect())),
        }
        let injection = Rc::new(Injection { fault: self.fault, victim: self.victim, files, began_us: Cell::new(None) });
        let watched = injection.clone();
        let mut watcher = move |world: &mut World| {
            if let Some(began_us) = watched.began_us.get() {
                return watched.sustain(world, world.now_us - began_us);
            }
            let is_at_step = match &mut events_left {
                Some(0) => true,
                Some(count) => {
                    *count -= 1;
                    false
                }
                None => !matches!(watched.files.state.get(), State::Armed(..)),
            };
            if is_at_step {
                watched.begin(world);
            }
            true
        };
        // The step may be the very next event.
        watcher(&mut run.deployment.world);
        run.deployment.world.watchers.push(Box::new(watcher));
        injection
    }

    fn check_progress(&self, run: &mut Run, fault_us: u64) -> Result<Checked, String> {
        if self.procedure.directives.contains(&SYNCHRONOUS) {
            // The probes give a wrong master the opportunity to acknowledge a write.
            run.deployment.await_service(&[0], fault_us);
            return Ok(Checked::Safety);
        }
        let failed = self.failed_nodes();
        let required = run.required_shards(&failed);
        let mut unserved = run.deployment.await_service(&required, fault_us);
        // The roles may have changed during the wait.
        let required = run.required_shards(&failed);
        unserved.retain(|shard| required.contains(shard));
        if !unserved.is_empty() {
            return Err(run.deployment.failure(&format!("no progress in shards {unserved:?}")));
        }
        Ok(if required.is_empty() { Checked::Safety } else { Checked::SafetyAndProgress })
    }

    /// The nodes that would be out of service during the fault if they ran Redis.
    fn failed_nodes(&self) -> Vec<usize> {
        let mut failed = Vec::from_iter(self.procedure.stopped);
        match self.fault {
            Fault::Kill | Fault::RestartWhenReplaced | Fault::Freeze | Fault::CutOff => failed.push(self.victim),
            Fault::Hang if self.blocks_redis() => failed.push(self.victim),
            // Under `appendfsync always`, Redis exits if it cannot write a command.
            Fault::Fail if self.procedure.directives.contains(&ALWAYS) && self.is_on_incremental_file() => {
                failed.push(self.victim)
            }
            Fault::Restart | Fault::Reboot => failed.retain(|node| *node != self.victim),
            Fault::Slow | Fault::Hang | Fault::Fail => {}
        }
        failed
    }

    fn is_on_incremental_file(&self) -> bool {
        matches!(&self.step, Step::File { operation, .. } if redis_event_loop::is_on_incremental_file(operation))
    }

    fn blocks_redis(&self) -> bool {
        let Step::File { operation, .. } = &self.step else { return false };
        let circumstances = Circumstances {
            is_appendfsync_always: self.procedure.directives.contains(&ALWAYS),
            saves_in_foreground: [self.procedure.stopped, self.procedure.resynced].contains(&Some(self.victim)),
        };
        redis_event_loop::blocks_on(operation, circumstances)
    }

    /// May a write be lost that `node` acknowledged at `at_us`?
    fn may_lose(&self, node: usize, at_us: u64, triggered_us: u64, fault_us: u64) -> bool {
        const IN_FLIGHT_US: u64 = 100_000;
        const EVERYSEC_US: u64 = 2_000_000;
        let directives = self.procedure.directives;
        if directives.contains(&SYNCHRONOUS) {
            return false;
        }
        // Sentinels may promote a second replica, and these clients do not ask them which one is the master.
        if self.procedure.topology == Topology::Sentinel && self.procedure.stopped.is_some() {
            return at_us >= triggered_us;
        }
        if node != self.victim {
            return false;
        }
        let is_standalone = self.procedure.topology == Topology::Standalone;
        let has_aof = directives.contains(&ALWAYS) || directives.contains(&EVERYSEC);
        match self.fault {
            Fault::Slow | Fault::Fail => false,
            // The victim may be replaced after the timeout, without the writes that it has not replicated.
            Fault::Freeze | Fault::CutOff | Fault::Hang => !is_standalone && at_us + IN_FLIGHT_US > fault_us,
            // A replaced master that returns accepts writes until the sentinels demote it.
            Fault::Kill if self.procedure.topology == Topology::Sentinel => at_us > fault_us + IN_FLIGHT_US,
            // Replies that were in flight arrive after the fault.
            _ if at_us > fault_us + IN_FLIGHT_US => false,
            Fault::Reboot if directives.contains(&EVERYSEC) => at_us + EVERYSEC_US > fault_us,
            Fault::Kill | Fault::Restart | Fault::RestartWhenReplaced | Fault::Reboot => !has_aof,
        }
    }
}

impl fmt::Display for StepCase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let StepCase { procedure, victim, fault, .. } = self;
        write!(formatter, "{:?} {} {fault:?}:{victim} ", procedure.topology, procedure.name)?;
        match &self.step {
            Step::Message { event_count, delivery: Delivery { from, to, port } } => {
                write!(formatter, "message#{event_count} {from}-{to}:{port}")
            }
            Step::File { index, operation, .. } => write!(formatter, "file#{index} {operation}"),
        }
    }
}

impl Fault {
    /// What happens to the file operation at which this fault begins.
    fn effect(self) -> Effect {
        match self {
            Fault::Kill | Fault::Restart | Fault::RestartWhenReplaced | Fault::Reboot => Effect::Halt,
            Fault::Freeze | Fault::CutOff | Fault::Slow | Fault::Hang => Effect::Stall,
            Fault::Fail => Effect::Fail,
        }
    }
}

/// A fault from its beginning to its end.
struct Injection {
    fault: Fault,
    victim: usize,
    files: Rc<FileFaults>,
    began_us: Cell<Option<u64>>,
}

impl Injection {
    fn begin(&self, world: &mut World) {
        log::notice(&format!("The test injects {:?} at node {}", self.fault, self.victim));
        self.began_us.set(Some(world.now_us));
        match self.fault {
            Fault::Kill | Fault::Restart | Fault::RestartWhenReplaced => world.kill(self.victim),
            Fault::Reboot => world.crash(self.victim),
            Fault::CutOff => {
                isolate(world, self.victim, Verdict::Drop, None);
                self.files.release();
            }
            Fault::Freeze => world.freeze(self.victim),
            Fault::Slow | Fault::Hang | Fault::Fail => {}
        }
        world.set_alarm(DOWNTIME_US);
    }

    /// Runs after each event of the fault. Returns false once there is nothing left to do.
    fn sustain(&self, world: &mut World, elapsed_us: u64) -> bool {
        match self.fault {
            Fault::Restart | Fault::Reboot if elapsed_us >= DOWNTIME_US => world.start(self.victim),
            // The end of the fault has started the node.
            Fault::RestartWhenReplaced if world.node(self.victim).is_some() => {}
            Fault::RestartWhenReplaced if is_master(world, self.victim + CLUSTER_MASTERS) => world.start(self.victim),
            Fault::Slow if elapsed_us >= SLOW_US => self.files.release(),
            _ => return true,
        }
        false
    }
}
