//! Renews the disk space that is reserved for the state files (`persistence::reserve`), on the disk thread. Called by
//! `node`.

use std::io;
use std::path::Path;

use crate::config::readers_of_config;
use crate::state::Server;

use super::replication::master;

/// Starts a renewal if one is due.
pub fn cron(server: &mut Server) {
    let Some(renewal) = server.persistence.reserves.take_renewal(server.now.mono) else { return };
    // Without a thread, the reserves stay as they are until the next renewal.
    let Ok(queue) = master::disk_queue(&mut server.replication, &mut *server.host) else { return };
    let disk = server.host.disk();
    queue.push(move || renewal.run(&*disk));
}

/// Replaces a server's configuration file, in which Sentinel has the server store its new role. The file has no reserve,
/// because its directory is often not the server's to write. On a full disk, it uses those of the state files.
///
/// # Errors
/// Any I/O error; the old content is still there.
pub fn replace_config_file(server: &mut Server, path: &Path, content: &[u8]) -> io::Result<()> {
    let reserves = server.persistence.reserves.clone();
    let disk = server.host.disk();
    let readers = readers_of_config(path.as_os_str().as_encoded_bytes(), content);
    reserves.lend(&*disk, content.len(), || server.host.replace_file(path, content, readers))
}
