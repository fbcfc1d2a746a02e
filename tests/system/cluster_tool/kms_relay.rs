//! A relay to an S3 server that imitates SSE-KMS: an object's ETag looks like an MD5, but is not that of its contents.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// What precedes an ETag's first digit in a header and in a listing.
const ETAG_PREFIXES: [&[u8]; 3] = [b"\netag: \"", b"<etag>&#34;", b"<etag>&quot;"];

/// Returns a port that leads to `port`.
pub fn listen(port: u16) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a listener");
    let own_port = listener.local_addr().expect("an address").port();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            thread::spawn(move || relay(client, port));
        }
    });
    own_port
}

fn relay(client: TcpStream, port: u16) -> io::Result<()> {
    let server = TcpStream::connect(("127.0.0.1", port))?;
    // The client returns a part's ETag to the server, so that one must stay intact.
    let is_part = Arc::new(AtomicBool::new(false));
    let request_is_part = Arc::clone(&is_part);
    let requests_from = client.try_clone()?;
    let requests_to = server.try_clone()?;
    thread::spawn(move || {
        forward(requests_from, requests_to, |bytes| {
            if start_contains(bytes, b" HTTP/1.1\r\n") {
                request_is_part.store(start_contains(bytes, b"partNumber="), Ordering::SeqCst);
            }
        })
    });
    forward(server, client, |bytes| {
        if !is_part.load(Ordering::SeqCst) {
            falsify_etags(bytes);
        }
    })
}

fn forward(mut from: TcpStream, mut to: TcpStream, mut visit: impl FnMut(&mut [u8])) -> io::Result<()> {
    let mut buffer = vec![0; 64 * 1024];
    loop {
        let size = from.read(&mut buffer)?;
        if size == 0 {
            return to.shutdown(Shutdown::Write);
        }
        visit(&mut buffer[..size]);
        to.write_all(&buffer[..size])?;
    }
}

fn falsify_etags(bytes: &mut [u8]) {
    let text = bytes.to_ascii_lowercase();
    for index in 0..text.len() {
        if ETAG_PREFIXES.iter().any(|prefix| text[..index].ends_with(prefix)) {
            bytes[index] = if bytes[index] == b'0' { b'1' } else { b'0' };
        }
    }
}

/// Searches only the start of the bytes, where a request line would be.
fn start_contains(bytes: &[u8], text: &[u8]) -> bool {
    bytes.windows(text.len()).take(1024).any(|window| window == text)
}
