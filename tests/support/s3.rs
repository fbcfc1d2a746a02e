//! A real S3 server on loopback (SeaweedFS), and rclone's configuration for it.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;

use crate::environment;
use crate::server::{ServerProcess, free_ports};
use crate::wait::wait_for;

/// An existing bucket, in rclone's notation.
pub const BUCKET: &str = "offsite:backups";
pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";

/// The parts of SeaweedFS, which listen on consecutive ports.
const SERVICES: [&str; 4] = ["s3", "master", "volume", "filer"];
/// This equals the offset of the cluster bus, so `free_ports` checks these ports too.
const GRPC_PORT_OFFSET: u16 = 10_000;
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// The server is killed on drop, and its objects are removed.
pub struct S3Server {
    pub process: ServerProcess,
    /// The directory with `weed` and `rclone`.
    pub tools: PathBuf,
    pub port: u16,
    dir: PathBuf,
}

impl S3Server {
    /// Waits until the server stores objects. Records a skip if the tools are missing.
    pub fn start() -> Option<S3Server> {
        let Some(tools) = environment::text("RUSSET_TEST_S3_TOOLS").filter(|path| !path.is_empty()) else {
            environment::skip("RUSSET_TEST_S3_TOOLS is not set; scripts/test --extended installs SeaweedFS and rclone");
            return None;
        };
        let tools = PathBuf::from(tools);
        // Another process may take a port before the server binds it.
        for _ in 0..5 {
            let port = free_ports(SERVICES.len() as u16);
            let dir = std::env::temp_dir().join(format!("russet-s3-{}-{port}", std::process::id()));
            write_configuration(&dir, port);
            let process = ServerProcess::spawn(server_command(&tools, &dir, port));
            let mut server = S3Server { process, tools: tools.clone(), port, dir };
            wait_for(START_TIMEOUT, || if server.process.has_exited() { Ok(()) } else { server.create_bucket() });
            if !server.process.has_exited() {
                return Some(server);
            }
        }
        panic!("SeaweedFS exits at startup")
    }

    /// rclone's configuration file, which has the endpoint and the credentials.
    pub fn config(&self) -> PathBuf {
        self.dir.join("rclone.conf")
    }

    /// A command that finds rclone and its configuration. It inherits no proxy and no cloud credentials.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env_clear().stdin(Stdio::null());
        command.env("PATH", format!("{}:/usr/bin:/bin", self.tools.display()));
        command.env("HOME", &self.dir).env("RCLONE_CONFIG", self.config());
        command
    }

    /// Runs rclone, which must succeed, and returns its output.
    pub fn rclone(&self, arguments: &[&str]) -> Vec<u8> {
        let output = self.command("rclone").args(arguments).output().expect("rclone runs");
        assert!(output.status.success(), "rclone {arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// The sorted, relative names of the objects below `prefix`.
    pub fn objects(&self, prefix: &str) -> Vec<String> {
        let listing = self.rclone(&["lsf", "--recursive", "--files-only", prefix]);
        let mut names: Vec<String> = String::from_utf8_lossy(&listing).lines().map(str::to_owned).collect();
        names.sort();
        names
    }

    /// Changes one byte of an object, and keeps its size.
    pub fn damage(&self, object: &str) {
        let mut bytes = self.rclone(&["cat", object]);
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        let file = self.dir.join("damaged");
        fs::write(&file, bytes).expect("the damaged copy");
        self.rclone(&["copyto", "--ignore-times", "--ignore-checksum", &file.display().to_string(), object]);
    }

    /// Also writes an object, because the S3 port opens before the server can store any.
    fn create_bucket(&self) -> Result<(), String> {
        std::net::TcpStream::connect(("127.0.0.1", self.port)).map_err(|error| error.to_string())?;
        let object = format!("{BUCKET}/probe");
        let mut command = self.command("rclone");
        command.args(["copyto", "--retries=1", "--low-level-retries=1"]).arg(self.config()).arg(&object);
        let output = command.output().expect("rclone runs");
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into_owned());
        }
        self.rclone(&["deletefile", &object]);
        Ok(())
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        self.process.kill();
        let _ = fs::remove_dir_all(&self.dir);
        // No option moves these sockets.
        for (service, port) in SERVICES.into_iter().zip(self.port + GRPC_PORT_OFFSET..) {
            let _ = fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
        }
    }
}

fn write_configuration(dir: &Path, port: u16) {
    fs::create_dir_all(dir).expect("a private directory");
    let credentials = json!({ "accessKey": ACCESS_KEY, "secretKey": SECRET_KEY });
    let users = json!({ "identities": [{ "name": "test", "credentials": [credentials], "actions": ["Admin"] }] });
    fs::write(dir.join("users.json"), users.to_string()).expect("the server's users");
    let remote = format!(
        "[offsite]\ntype = s3\nprovider = SeaweedFS\nendpoint = http://127.0.0.1:{port}\n\
         access_key_id = {ACCESS_KEY}\nsecret_access_key = {SECRET_KEY}\n"
    );
    fs::write(dir.join("rclone.conf"), remote).expect("rclone's configuration");
}

fn server_command(tools: &Path, dir: &Path, first_port: u16) -> Command {
    let mut command = Command::new(tools.join("weed"));
    command.env_clear().current_dir(dir).stdout(Stdio::null());
    command.args(["-logdir=.", "server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-master.peers=none"]);
    command.args(["-master.volumeSizeLimitMB=256", "-volume.max=32", "-volume.minFreeSpace=0"]);
    command.args(["-s3", "-s3.config=users.json", "-s3.port.iceberg=0"]);
    command.args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"]);
    for (service, port) in SERVICES.into_iter().zip(first_port..) {
        command.arg(format!("-{service}.port={port}"));
    }
    command
}
