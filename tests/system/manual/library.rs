//! A test that starts its own server from the `russet` library, without an installed program.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::{self, Child, Command, ExitCode, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use redis::Commands;
use russet::config::file::Role;

#[test]
fn a_test_starts_its_own_server() -> redis::RedisResult<()> {
    let mut server = TestServer::start();
    let mut connection = server.connect();
    let () = connection.set("greeting", "hello")?;
    let greeting: String = connection.get("greeting")?;
    assert_eq!(greeting, "hello");
    Ok(())
}

/// A server in a child process, with a private directory. Both are removed on drop.
struct TestServer {
    child: Child,
    dir: PathBuf,
}

impl TestServer {
    /// Runs the current test again in a child process, where this call becomes the server and never returns.
    /// Call it first in the test.
    fn start() -> TestServer {
        if env::var_os("IS_TEST_SERVER").is_some() {
            let options = ["--port", "0", "--unixsocket", "socket", "--save", ""].map(OsString::from);
            let code = russet::reactor::start::run("russet", &options, Role::Server, "");
            process::exit(i32::from(code != ExitCode::SUCCESS));
        }
        let test = thread::current();
        let dir = env::temp_dir().join(format!("russet-{}-{:?}", process::id(), test.id()));
        fs::create_dir_all(&dir).expect("a private directory");
        let child = Command::new(env::current_exe().expect("the test program"))
            .args(["--exact", test.name().expect("a thread named after its test"), "--nocapture"])
            .env("IS_TEST_SERVER", "1")
            .current_dir(&dir)
            .stdout(Stdio::null())
            .spawn()
            .expect("the server starts");
        TestServer { child, dir }
    }

    /// Waits until the server listens.
    fn connect(&mut self) -> redis::Connection {
        let client = redis::Client::open(format!("unix://{}/socket", self.dir.display())).expect("a valid URL");
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            match client.get_connection() {
                Ok(connection) => return connection,
                Err(error) => assert!(Instant::now() < deadline, "the server does not listen: {error}"),
            }
            assert_eq!(self.child.try_wait().expect("the server's status"), None, "the server has exited");
            thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
