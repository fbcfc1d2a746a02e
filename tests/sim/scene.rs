//! A cluster under load, and the steps of a scripted test. A is a master, B its replica.

use std::path::Path;

use russet_core::base::disk::read_all;

use crate::episodes::{Files, Setup, is_in_sync, is_master};
use crate::history::History;
use crate::world::World;
use crate::{ask, check_copies, describe, is_whole};

pub const A: usize = 0;
pub const B: usize = 3;
pub const ALL_FILES: [Files; 3] = [Files::None, Files::Rdb, Files::Aof];

/// A cluster with default settings under load.
pub struct Scene {
    pub world: World,
    pub history: History,
}

impl Scene {
    pub fn new(files: Files) -> Scene {
        Scene::of(Setup::of(files), 1)
    }

    pub fn of(setup: Setup, seed: u64) -> Scene {
        let mut scene = Scene { world: setup.start(seed), history: History::new() };
        scene.run(1000);
        scene
    }

    pub fn run(&mut self, ms: u64) {
        self.history.run_for(&mut self.world, ms);
    }

    #[track_caller]
    pub fn wait(&mut self, ms: u64, is_so: impl FnMut(&mut World) -> bool) {
        assert!(self.history.run_until(&mut self.world, ms, is_so), "{}", describe(&mut self.world));
    }

    pub fn ask(&mut self, node: usize, line: &str) -> String {
        ask(&mut self.world, node, &line.split(' ').collect::<Vec<_>>()).expect("a reply")
    }

    pub fn terminate(&mut self, nodes: &[usize]) {
        for &node in nodes {
            self.world.terminate(node);
            self.run(20);
        }
        self.wait(15_000, |world| nodes.iter().all(|node| world.node(*node).is_none()));
    }

    pub fn kill_for(&mut self, node: usize, ms: u64) {
        self.world.kill(node);
        self.run(ms);
        self.world.start(node);
    }

    #[track_caller]
    pub fn settle(&mut self) {
        self.world.heal();
        self.run(3000);
        self.wait(40_000, is_whole);
        self.world.run_for(100);
        assert!(self.world.run_until(10_000, is_in_sync));
        check_copies(&mut self.world, 0);
    }

    #[track_caller]
    pub fn assert_nothing_lost_and_master_is(&mut self, node: usize) {
        self.settle();
        self.history.assert_nothing_lost(&mut self.world);
        assert!(is_master(&self.world, node));
    }

    pub fn file(&self, node: usize, name: &str) -> Vec<u8> {
        read_all(&self.world.disk(node), Path::new(name)).expect("the file")
    }
}

pub fn serves(world: &World, node: usize) -> bool {
    is_master(world, node) && world.cluster(node).is_some_and(|cluster| cluster.is_ok())
}
