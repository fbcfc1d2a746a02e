//! A disk whose fsyncs a test can delay or block, for any server program. It needs Linux and a C compiler.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::executable::write_executable;
use crate::server::free_port;

pub struct SlowDisk {
    dir: PathBuf,
    /// A script that runs the server on this disk.
    pub program: String,
}

impl SlowDisk {
    pub fn new(server: &str) -> SlowDisk {
        let dir = std::env::temp_dir().join(format!("russet-disk-{}-{}", std::process::id(), free_port()));
        fs::create_dir_all(&dir).expect("a directory");
        let shown = dir.display();
        let program = format!("{shown}/server");
        let variables = format!("LD_PRELOAD='{shown}/slow_fsync.so' RUSSET_TEST_FSYNC_FILE='{shown}/delay'");
        write_executable(&program, &format!("#!/bin/sh\nexport {variables}\nexec '{server}' \"$@\"\n"));
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/slow_fsync.c");
        let compiled =
            Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(dir.join("slow_fsync.so")).status();
        assert!(compiled.expect("a C compiler").success());
        SlowDisk { dir, program }
    }

    /// Blocks every fsync until the next `set_delay_ms`.
    pub fn hang(&self) {
        self.set_delay_ms(-1);
    }

    pub fn set_delay_ms(&self, ms: i32) {
        fs::write(self.dir.join("delay.new"), ms.to_string()).expect("a file");
        fs::rename(self.dir.join("delay.new"), self.dir.join("delay")).expect("a rename");
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}
