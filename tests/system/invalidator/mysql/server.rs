//! A private MySQL or MariaDB. `RUSSET_TEST_MYSQL` is the directory that contains `bin`, such as `/usr`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use russet_invalidator::mysql::parse_position;

use crate::environment;
use crate::invalidator::Database;
use crate::invalidator::session::{END_OF_REPLY, Session};
use crate::server::{ServerProcess, free_port, signal};
use crate::wait::wait_until;

const COMMON_OPTIONS: &str = "--bind-address=127.0.0.1 --log-bin=binlog --relay-log=relay --binlog-format=ROW \
                              --binlog-row-metadata=FULL --sync-binlog=1 --innodb-buffer-pool-size=32M \
                              --max-allowed-packet=64M --performance-schema=OFF --innodb-use-native-aio=OFF";
const MYSQL_OPTIONS: &str = "--gtid-mode=ON --enforce-gtid-consistency=ON --mysqlx=OFF --innodb-redo-log-capacity=32M \
                             --plugin-load-add=semisync_source.so --plugin-load-add=semisync_replica.so \
                             --rpl-semi-sync-source-timeout=3600000";
const MARIADB_OPTIONS: &str = "--log-slave-updates --innodb-log-file-size=32M --character-set-server=utf8mb4 \
                               --rpl-semi-sync-master-wait-point=AFTER_SYNC --rpl-semi-sync-master-timeout=3600000";

pub struct Mysql {
    pub programs: Programs,
    pub dir: PathBuf,
    pub port: u16,
    /// Further options for the next start.
    pub options: Vec<String>,
    server_id: u16,
    process: Option<ServerProcess>,
}

#[derive(Clone)]
pub struct Programs {
    prefix: PathBuf,
    pub is_mariadb: bool,
    /// The major and the minor version.
    pub version: (u32, u32),
}

impl Mysql {
    /// A primary with the settings that the invalidator needs, and the database `shop`. None if the programs are
    /// missing.
    pub fn start() -> Option<Mysql> {
        let Some(prefix) = std::env::var_os("RUSSET_TEST_MYSQL").filter(|path| !path.is_empty()) else {
            environment::skip("RUSSET_TEST_MYSQL does not name an installation of MySQL or MariaDB");
            return None;
        };
        let mut server = Mysql::without_data(Programs::find(prefix.into()));
        let mut initialize = if server.programs.is_mariadb {
            let mut command = server.command(&server.programs.prefix.join("bin/mariadb-install-db"));
            command.args(["--auth-root-authentication-method=normal", "--skip-test-db", "--innodb-log-file-size=32M"]);
            command
        } else {
            let mut command = server.command(&server.programs.server());
            command.args(["--initialize-insecure", "--innodb-redo-log-capacity=32M"]);
            command
        };
        let output = initialize.output().expect("the database's programs");
        assert!(output.status.success(), "{initialize:?}: {output:?}");
        server.restart();
        server.programs.session(server.port, "mysql").ask("CREATE DATABASE shop");
        Some(server)
    }

    /// A read-only replica.
    pub fn replica(&mut self) -> Mysql {
        let mut replica = Mysql::without_data(self.programs.clone());
        replica.follow(self);
        replica
    }

    /// Replaces the data by a copy of the primary's, which restarts for that.
    pub fn follow(&mut self, primary: &mut Mysql) {
        self.stop("KILL");
        primary.stop("TERM");
        let _ = fs::remove_dir_all(self.dir.join("data"));
        let copy = Command::new("cp").arg("-a").arg(primary.dir.join("data")).arg(&self.dir).status();
        assert!(copy.expect("cp").success());
        let _ = fs::remove_file(self.dir.join("data/auto.cnf"));
        self.server_id = self.server_id.max(primary.server_id) + 1;
        let is_mariadb = self.programs.is_mariadb;
        let role = if is_mariadb { "slave" } else { "replica" };
        self.options = vec!["--read-only".to_owned(), format!("--rpl-semi-sync-{role}-enabled")];
        primary.restart();
        self.restart();
        let port = primary.port;
        self.ask(&if is_mariadb {
            format!(
                "SET GLOBAL gtid_slave_pos = @@gtid_binlog_pos; CHANGE MASTER TO MASTER_HOST = '127.0.0.1', \
                 MASTER_PORT = {port}, MASTER_USER = 'root', MASTER_CONNECT_RETRY = 1, MASTER_USE_GTID = slave_pos"
            )
        } else {
            format!(
                "CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = {port}, SOURCE_USER = 'root', \
                 SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 1000, SOURCE_AUTO_POSITION = 1"
            )
        });
        self.ask("START REPLICA");
    }

    /// While this variable is on, each commit waits for a replica before it becomes visible.
    pub fn semi_sync_variable(&self) -> &'static str {
        if self.programs.is_mariadb { "rpl_semi_sync_master_enabled" } else { "rpl_semi_sync_source_enabled" }
    }

    pub fn restart(&mut self) {
        self.stop("TERM");
        let mut command = self.command(&self.programs.server());
        command.args(COMMON_OPTIONS.split(' '));
        command.args(if self.programs.is_mariadb { MARIADB_OPTIONS } else { MYSQL_OPTIONS }.split(' '));
        command.args([format!("--port={}", self.port), format!("--server-id={}", self.server_id)]);
        command.arg(format!("--socket={}", self.dir.join("socket").display())).arg("--log-error=error.log");
        command.args(&self.options).stdout(Stdio::null()).stderr(Stdio::null());
        let process = self.process.insert(ServerProcess::spawn(command));
        wait_until("the database accepts connections", || {
            assert!(!process.has_exited(), "{:?}", fs::read_to_string(self.dir.join("data/error.log")));
            self.programs.session(self.port, "mysql").try_ask("SELECT 1").is_some()
        });
    }

    /// `TERM` is a shutdown, and `KILL` a crash.
    pub fn stop(&mut self, signal_name: &str) {
        if let Some(mut process) = self.process.take()
            && !process.has_exited()
        {
            signal(signal_name, process.id());
            process.wait_for_exit();
        }
    }

    pub fn session(&self) -> Session {
        self.programs.session(self.port, "shop")
    }

    /// Removes the whole log so far.
    pub fn purge_log(&self) {
        self.ask("FLUSH LOCAL BINARY LOGS");
        // The server keeps a file that a stream reads, or that its own recovery needs.
        wait_until("the log is removed", || {
            let status = self.ask(self.programs.log_status());
            self.ask(&format!("PURGE BINARY LOGS TO '{}'", status.split('\t').next().expect("a file")));
            self.ask("SHOW BINARY LOGS").lines().count() == 1
        });
    }

    fn without_data(programs: Programs) -> Mysql {
        let port = free_port();
        let dir = std::env::temp_dir().join(format!("russet-mysql-{}-{port}", std::process::id()));
        fs::create_dir(&dir).expect("a directory");
        Mysql { programs, dir, port, options: Vec::new(), server_id: 1, process: None }
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", "/usr/bin:/bin").current_dir(&self.dir).arg("--no-defaults");
        command.arg(format!("--basedir={}", self.programs.prefix.display()));
        command.arg(format!("--datadir={}", self.dir.join("data").display()));
        command.arg(format!("--tmpdir={}", self.dir.display()));
        if rustix::process::geteuid().is_root() {
            command.arg("--user=root");
        }
        command
    }
}

impl Database for Mysql {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn url(&self, user: &str) -> String {
        format!("mysql://{user}@127.0.0.1:{}/shop", self.port)
    }

    #[track_caller]
    fn ask(&self, sql: &str) -> String {
        self.session().ask(sql)
    }
}

impl Drop for Mysql {
    fn drop(&mut self) {
        self.stop("KILL");
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Programs {
    pub fn session(&self, port: u16, database: &str) -> Session {
        let mut client = Command::new(self.prefix.join(if self.is_mariadb { "bin/mariadb" } else { "bin/mysql" }));
        client.env_clear().args(["--no-defaults", "-h127.0.0.1", "-uroot", &format!("-P{port}"), "-BNnr"]);
        client.args(["--skip-reconnect", "--default-character-set=utf8mb4", "--comments", database]);
        if !self.is_mariadb {
            client.arg("--ssl-mode=DISABLED");
        }
        Session::spawn(client, format!("SELECT '{END_OF_REPLY}';"))
    }

    pub fn log_status(&self) -> &'static str {
        if self.is_mariadb || self.version < (8, 2) { "SHOW MASTER STATUS" } else { "SHOW BINARY LOG STATUS" }
    }

    /// The end of the log, as a checkpoint states it.
    pub fn position(&self, session: &mut Session) -> Option<u64> {
        let status = session.try_ask(self.log_status())?;
        let fields: Vec<&str> = status.split('\t').collect();
        Some(parse_position(fields[0].as_bytes(), fields[1].parse().expect("an offset")).expect("a position").0)
    }

    fn find(prefix: PathBuf) -> Programs {
        let is_mariadb = prefix.join("bin/mariadb-install-db").exists();
        let mut programs = Programs { prefix, is_mariadb, version: (0, 0) };
        let output = Command::new(programs.server()).args(["--no-defaults", "--version"]).output();
        let text = String::from_utf8(output.expect("the database's server").stdout).expect("text");
        let mut numbers =
            text.split_once("Ver ").expect("a version").1.split('.').map(|number| number.parse().unwrap());
        programs.version = (numbers.next().unwrap(), numbers.next().unwrap());
        programs
    }

    fn server(&self) -> PathBuf {
        let paths = ["sbin/mariadbd", "bin/mariadbd", "sbin/mysqld", "bin/mysqld"].map(|name| self.prefix.join(name));
        paths.into_iter().find(|path| path.exists()).expect("RUSSET_TEST_MYSQL has no server")
    }
}
