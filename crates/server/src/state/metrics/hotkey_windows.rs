//! Valkey's form of hot key detection: the request rates of keys in the last complete window of
//! `hotkeys-window-seconds`. It runs while `hotkeys-top-k` is above zero, and is fed by the sampling of `hotkeys`.

use crate::base::MonoTime;
use crate::config::Config;
use crate::keyspace::Keyspace;

use super::hotkeys::Sketch;

#[derive(Debug, Default)]
pub struct Windows {
    current: Sketch,
    completed: Sketch,
    /// When the current window began. None until the first request after a reset.
    began: Option<MonoTime>,
    /// The length of the windows, and the keyspace's number of flushes, for which the counts hold.
    seconds: u64,
    flushes: u64,
}

impl Windows {
    /// Discards all counts.
    pub fn reset(&mut self) {
        *self = Windows::default();
    }

    /// The requests of each key in the last complete window.
    pub fn completed(&mut self, config: &Config, keyspace: &Keyspace, now: MonoTime) -> &Sketch {
        self.rotate(config, keyspace, now);
        &self.completed
    }

    pub(super) fn current(&mut self, config: &Config, keyspace: &Keyspace, now: MonoTime) -> &mut Sketch {
        self.rotate(config, keyspace, now);
        self.began.get_or_insert(now);
        &mut self.current
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.current.memory_bytes() + self.completed.memory_bytes()
    }

    fn rotate(&mut self, config: &Config, keyspace: &Keyspace, now: MonoTime) {
        let seconds = config.hotkeys_window_seconds as u64;
        if self.seconds != seconds || self.flushes != keyspace.flushes() {
            *self = Windows { seconds, flushes: keyspace.flushes(), ..Windows::default() };
        }
        let Some(began) = self.began else { return };
        let window_us = seconds * 1_000_000;
        let ended_count = now.since(began) / window_us;
        if ended_count == 0 {
            return;
        }
        let ended = std::mem::take(&mut self.current);
        // If several windows have ended, the last of them had no request.
        self.completed = if ended_count == 1 { ended } else { Sketch::default() };
        self.began = Some(began.plus_us(ended_count * window_us));
    }
}
