//! Shows what a server has written when its test fails.

use std::fs::{self, DirEntry, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

const SHOWN_BYTES_MAX: u64 = 6000;

/// A file without a name, for the output of a process.
pub fn output_file() -> File {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = NEXT.fetch_add(1, Ordering::Relaxed);
    let path = std::env::temp_dir().join(format!("russet-output-{}-{number}", std::process::id()));
    let file = File::options().read(true).append(true).create(true).open(&path).expect("a temporary file");
    fs::remove_file(&path).expect("the file exists");
    file
}

/// Prints the end of a file if the current test is failing.
pub fn show_on_failure(title: &str, file: &File) {
    if !thread::panicking() {
        return;
    }
    let size = file.metadata().map_or(0, |metadata| metadata.len());
    let start = size.saturating_sub(SHOWN_BYTES_MAX);
    let mut bytes = vec![0; (size - start) as usize];
    if size > 0 && file.read_exact_at(&mut bytes, start).is_ok() {
        eprintln!("--- the end of {title}\n{}", String::from_utf8_lossy(&bytes));
    }
}

/// Prints the end of every file named `log` below a directory, if the current test is failing.
pub fn show_logs_on_failure(dir: &Path) {
    if !thread::panicking() {
        return;
    }
    let Ok(entries) = fs::read_dir(dir) else { return };
    let mut entries: Vec<DirEntry> = entries.flatten().collect();
    entries.sort_by_key(DirEntry::file_name);
    for entry in entries {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            show_logs_on_failure(&path);
            continue;
        }
        // Opening a FIFO would block.
        if entry.file_name() == "log"
            && path.is_file()
            && let Ok(log) = File::open(&path)
        {
            show_on_failure(&path.display().to_string(), &log);
        }
    }
}

/// Removes a server's directory. If the current test is failing, prints the end of its logs first.
pub fn remove_server_dir(dir: &Path) {
    show_logs_on_failure(dir);
    let _ = fs::remove_dir_all(dir);
}
