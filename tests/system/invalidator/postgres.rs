//! A private PostgreSQL server from the directory `RUSSET_TEST_POSTGRES`, and sessions with it through psql.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::Database;
use super::session::{END_OF_REPLY, Session};
use crate::environment;
use crate::server::{ServerProcess, free_port, signal};
use crate::wait::wait_until;

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65534;

pub struct Postgres {
    programs: PathBuf,
    pub dir: PathBuf,
    pub port: u16,
    process: Option<ServerProcess>,
}

impl Postgres {
    /// A primary with the settings that the invalidator needs. None if the programs are missing.
    pub fn start() -> Option<Postgres> {
        let Some(programs) = std::env::var_os("RUSSET_TEST_POSTGRES").filter(|path| !path.is_empty()) else {
            environment::skip("RUSSET_TEST_POSTGRES does not name the directory of PostgreSQL's programs");
            return None;
        };
        let mut server = Postgres::without_data(programs.into());
        run(server.command("initdb").args(["-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "-N"]));
        let settings = "wal_level = logical\nmax_slot_wal_keep_size = 1GB\nwal_keep_size = 256MB\nfsync = off\n\
                        shared_buffers = 16MB\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\n";
        server.append("postgresql.conf", settings);
        server.restart();
        Some(server)
    }

    /// A physical replica, whose application name is `standby`.
    pub fn standby(&self) -> Postgres {
        let mut standby = Postgres::without_data(self.programs.clone());
        standby.follow(self);
        standby
    }

    /// Replaces the data by a copy of the primary's.
    pub fn follow(&mut self, primary: &Postgres) {
        self.stop("QUIT");
        let _ = fs::remove_dir_all(self.data());
        let source = format!("{}?application_name=standby", primary.url("postgres"));
        run(self.command("pg_basebackup").args(["-R", "-N", "-c", "fast", "-d", &source, "-D"]).arg(self.data()));
        self.restart();
    }

    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Writes a file into the data directory, as the server's user.
    pub fn write(&self, name: &str, content: &str) {
        use std::os::unix::fs::PermissionsExt;
        let path = self.data().join(name);
        fs::write(&path, content).expect("a file");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("a mode");
        give_to_server(&path);
    }

    pub fn append(&self, name: &str, lines: &str) {
        self.write(name, &(fs::read_to_string(self.data().join(name)).expect("a file") + lines));
    }

    pub fn restart(&mut self) {
        self.stop("INT");
        let mut command = self.command("postgres");
        command.args(["-p", &self.port.to_string()]);
        self.process = Some(ServerProcess::spawn(command));
        wait_until("PostgreSQL accepts connections", || self.session().try_ask("SELECT 1").is_some());
    }

    /// `INT` is a fast shutdown, and `QUIT` an immediate one.
    pub fn stop(&mut self, signal_name: &str) {
        if let Some(mut process) = self.process.take()
            && !process.has_exited()
        {
            signal(signal_name, process.id());
            process.wait_for_exit();
        }
    }

    pub fn session(&self) -> Session {
        psql(&self.programs, &self.url("postgres"))
    }

    /// Opens sessions without borrowing the server.
    pub fn opener(&self, url: String) -> impl Fn() -> Session + Sync + use<> {
        let programs = self.programs.clone();
        move || psql(&programs, &url)
    }

    pub fn set(&self, name: &str, value: &str) {
        self.ask(&format!("ALTER SYSTEM SET {name} = '{value}'; SELECT pg_reload_conf()"));
        wait_until(name, || self.ask(&format!("SHOW {name}")) == value);
    }

    fn without_data(programs: PathBuf) -> Postgres {
        let port = free_port();
        let dir = std::env::temp_dir().join(format!("russet-postgres-{}-{port}", std::process::id()));
        fs::create_dir(&dir).expect("a directory");
        give_to_server(&dir);
        Postgres { programs, dir, port, process: None }
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.env_clear().env("PGDATA", self.data()).current_dir(&self.dir);
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Database for Postgres {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn url(&self, user: &str) -> String {
        format!("postgres://{user}@127.0.0.1:{}/postgres", self.port)
    }

    #[track_caller]
    fn ask(&self, sql: &str) -> String {
        self.session().ask(sql)
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop("QUIT");
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn psql(programs: &Path, url: &str) -> Session {
    let mut psql = Command::new(programs.join("psql"));
    psql.env_clear().env("PGCLIENTENCODING", "UTF8").args(["-XqAt", "-v", "ON_ERROR_STOP=1", url]);
    Session::spawn(psql, format!("\\echo {END_OF_REPLY}"))
}

fn give_to_server(path: &Path) {
    if rustix::process::geteuid().is_root() {
        std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).expect("an owner");
    }
}

fn run(command: &mut Command) {
    let output = command.output().expect("PostgreSQL's programs");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
