//! An old server is as good as a new one: tables shrink when their content is gone, and background jobs rest.

mod blessed;
mod bus;
mod defrag;
mod failover;
mod growing_hashes;
mod keyspace;
mod migrate;
mod repetitions;
mod scripts;
mod tag_sets;
mod templates;

use crate::client::{Conn, Reply};
use crate::server::Server;

fn start(options: &str) -> (Server, Conn) {
    let options: Vec<&str> = options.split_whitespace().collect();
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
    let conn = Conn::to(&server);
    (server, conn)
}

/// Executes requests whose arguments are separated by spaces. None may fail.
fn execute(conn: &mut Conn, requests: impl IntoIterator<Item = String>) {
    let split = |request: String| request.split(' ').map(Vec::from).collect();
    let requests: Vec<Vec<Vec<u8>>> = requests.into_iter().map(split).collect();
    for batch in requests.chunks(500) {
        for reply in conn.pipeline(batch) {
            assert!(!matches!(reply, Reply::Error(_)), "{}", reply.show());
        }
    }
}
