//! What scripts/package makes and what the container image runs, tried outside the checkout, and what `cargo install` finds.

#[allow(dead_code, reason = "only Cargo calls its `main`")]
#[path = "../../build.rs"]
mod build_script;

use std::io::{Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::executable::write_executable;
use crate::server::Server;
use crate::{environment, info};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const PROGRAM: &str = env!("CARGO_BIN_EXE_russet");

/// A directory that is removed on drop.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Folder {
        let path = std::env::temp_dir().join(format!("russet-package-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a folder");
        Folder(path)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // A failure only leaves files in the temporary directory.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// Runs a command and returns what it prints.
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let (text, errors) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{text}{errors}", output.status);
    text.into_owned()
}

/// What a server answers first to a request.
fn ask(server: &Server, request: &str) -> String {
    let mut connection = server.connect();
    connection.write_all(format!("{request}\r\n").as_bytes()).expect("the server reads");
    let mut reply = vec![0; 4096];
    let len = connection.read(&mut reply).expect("a reply");
    String::from_utf8_lossy(&reply[..len]).into_owned()
}

fn pid_of(server: &Server) -> String {
    let info = ask(server, "INFO server");
    info::field(&info, "process_id")
}

/// Tests the files under `root` as if they were installed on a system.
fn check_installed(root: &Path) {
    for (name, state) in [("russet", "russet"), ("russet@", "russet-%i"), ("russet-sentinel", "russet-sentinel")] {
        let unit =
            std::fs::read_to_string(root.join(format!("usr/lib/systemd/system/{name}.service"))).expect("a unit");
        assert!(unit.contains(&format!("StateDirectory={state}\n")) && unit.contains(&format!("=/var/lib/{state}\n")));
        let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("what the unit starts");
        let relocate =
            |word: &str| word.strip_prefix('/').map_or(word.into(), |path| format!("{}/{path}", root.display()));
        let words: Vec<String> = start.replace("%i", "russet").split(' ').map(relocate).collect();
        let server = Server::start(&words[0], &words[1..].iter().map(String::as_str).collect::<Vec<_>>());
        assert_eq!(ask(&server, "ROLE").contains("sentinel"), name == "russet-sentinel");
    }
    for file in ["usr/lib/systemd/system/russet-relay.service", "usr/share/man/man1/russet-sentinel-relay.1.gz"] {
        assert!(root.join(file).is_file(), "{file}");
    }
    run(Command::new("test").arg("-x").arg(root.join("usr/lib/russet/check-services")));
    let links = root.join("usr/lib/russet/bin");
    let version = run(Command::new(links.join("redis-server")).arg("--version"));
    assert!(version.starts_with("Redis server v="), "{version}");
    for name in ["redis-server", "redis-sentinel"] {
        assert!(links.join(name).is_file());
        assert!(!root.join("usr/bin").join(name).exists());
    }
    let manual = run(Command::new("gzip").arg("-dc").arg(root.join("usr/share/man/man1/russet.1.gz")));
    for word in ["check\\-rdb", "check\\-aof", "convert", "/etc/russet/russet.conf"] {
        assert!(manual.contains(word), "the man page does not tell of {word}");
    }
}

#[test]
fn packages_hold_a_server_that_runs_where_they_are_unpacked() {
    let folder = Folder::new("made");
    let script = format!("{ROOT}/scripts/package");
    let mut command = Command::new("sh");
    command.args(["-c", r#"umask 027 && exec "$@""#, "sh", &script, PROGRAM]).arg(&folder.0);
    // At its default level, xz takes most of a minute for the large test binary.
    command.env("DPKG_DEB_COMPRESSOR_LEVEL", "1");
    let made = run(&mut command);
    let [tarball, package] = made.lines().collect::<Vec<_>>()[..] else { panic!("{made}") };
    for entry in run(Command::new("tar").arg("-tvzf").arg(tarball)).lines() {
        assert!(["drwxr-xr-x", "-rwxr-xr-x", "-rw-r--r--", "lrwxrwxrwx"].contains(&&entry[..10]), "{entry}");
    }
    let unpacked = folder.0.join("tarball");
    std::fs::create_dir(&unpacked).expect("a folder");
    run(Command::new("tar").arg("-xzf").arg(tarball).arg("--strip-components=1").arg("-C").arg(&unpacked));
    check_installed(&unpacked);
    let installed = folder.0.join("package");
    run(Command::new("dpkg-deb").arg("-x").arg(package).arg(&installed));
    check_installed(&installed);
    assert!(!installed.join("var").exists(), "a removal would delete a link that replaces a directory of the package");
    let told = run(Command::new("dpkg-deb").args(["-f", package, "Package", "Version"]));
    assert_eq!(told, format!("Package: russet\nVersion: {}\n", env!("CARGO_PKG_VERSION").replace('-', "~")));
    for script in ["postinst", "prerm"] {
        run(Command::new("sh").arg("-n").arg(format!("{ROOT}/deploy/packaging/{script}")));
    }
}

#[test]
fn the_package_configures_without_its_configuration_file() {
    let folder = Folder::new("postinst");
    std::fs::create_dir_all(folder.0.join("var/lib")).expect("a directory");
    let mut script = std::fs::read_to_string(format!("{ROOT}/deploy/packaging/postinst")).expect("the script");
    for dir in ["/etc/", "/var/", "/run/"] {
        script = script.replace(dir, &format!(".{dir}"));
    }
    // The current user stands in for the service's.
    let script = script.replace("russet:russet", "$(id -u)");
    let script = format!("groupadd() {{ :; }}\nuseradd() {{ :; }}\n{script}");
    run(Command::new("sh").args(["-c", &script, "postinst", "configure"]).current_dir(&folder.0));
    assert!(folder.0.join("var/lib/russet").is_dir());
}

/// A machine on which a package is upgraded. A mock of systemctl reports its units, and logs their restarts.
struct Machine(Folder);

/// Each running unit is a directory, with a file for each property.
const SYSTEMCTL: &str = r#"#!/bin/sh
case $1 in
  list-units) ls "$MACHINE/units" | sed 's/$/ loaded active running Russet/' ;;
  show) cat "$MACHINE/units/$4/${3#--property=}" 2>/dev/null || echo ;;
  try-restart) shift; printf '%s\n' "$@" >>"$MACHINE/restarted" ;;
esac
"#;

impl Machine {
    /// Records a skip unless the test runs as root.
    fn new(name: &str) -> Option<Machine> {
        let folder = Folder::new(name);
        if folder.0.metadata().expect("the directory").uid() != 0 {
            environment::skip("the packages' scripts need root");
            return None;
        }
        // The units' user may have no access to the checkout, so the program is not a symbolic link.
        let script = r#"
            chmod 755 .
            mkdir -m 755 bin
            mkdir -p units run/systemd/system var/lib
            ln "$1" bin/russet 2>/dev/null || cp "$1" bin/russet
            chmod 755 bin/russet
            for name in groupadd useradd chown; do ln -s /bin/true bin/$name; done
            ln -s systemctl bin/deb-systemd-invoke"#;
        run(Command::new("sh").args(["-ec", script, "sh", PROGRAM]).current_dir(&folder.0));
        write_executable(folder.0.join("bin/systemctl"), SYSTEMCTL);
        Some(Machine(folder))
    }

    /// Adds or replaces a running unit. `options` follow the name of its configuration file.
    fn set_unit(&self, unit: &str, config: &str, options: &str) {
        let root = self.0.0.display();
        self.write(&format!("{unit}.conf"), config, 0o644);
        let command = format!("{root}/bin/russet {root}/{unit}.conf {options} --supervised systemd --daemonize no");
        let start = format!("{{ path={root}/bin/russet ; argv[]={command} ; ignore_errors=no ; pid=1 ; status=0/0 }}");
        std::fs::create_dir_all(self.0.0.join(format!("units/{unit}.service"))).expect("a directory");
        for (property, value) in [("ExecStart", &*start), ("User", "nobody"), ("WorkingDirectory", &root.to_string())] {
            self.write(&format!("units/{unit}.service/{property}"), value, 0o644);
        }
    }

    fn write(&self, name: &str, content: &str, mode: u32) {
        let path = self.0.0.join(name);
        std::fs::write(&path, format!("{content}\n")).expect("a file");
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).expect("the file's mode");
    }

    /// Checks that both packages and needrestart restart exactly these servers. Returns the packages' message.
    #[track_caller]
    fn assert_restarts(&self, units: &[&str]) -> String {
        let expected: Vec<String> = units.iter().map(|unit| format!("{unit}.service")).collect();
        let spec = self.packaged("russet.spec");
        let (_, post) = spec.split_once("\n%post\n").expect("the scriptlet");
        let (post, _) = post.split_once("\n%").expect("the next section");
        let [debian, rpm] = [(&*self.packaged("postinst"), "configure"), (post, "2")].map(|(script, action)| {
            self.write("restarted", "", 0o644);
            let output = self.command("sh").args(["-c", script, "sh", action, "0.1.0"]).output().expect("a shell");
            assert!(output.status.success(), "{output:?}");
            let restarted = std::fs::read_to_string(self.0.0.join("restarted")).expect("the mock's log");
            let mut restarted: Vec<&str> = restarted.split_whitespace().collect();
            assert_eq!(restarted.pop(), Some("russet-invalidator.service"));
            assert_eq!(restarted.pop(), Some("russet-relay.service"));
            restarted.sort_by_key(|unit| unit.len());
            assert_eq!(restarted, expected, "{output:?}");
            String::from_utf8(output.stderr).expect("UTF-8")
        });
        assert_eq!(debian, rpm);

        // needrestart evaluates the file, and restarts a unit unless a pattern maps it to 0.
        let query =
            r#"print join " ", grep { my $unit = $_; !grep { $unit =~ $_ } keys %{$nrconf{override_rc}} } @ARGV"#;
        let mut perl = self.command("perl");
        perl.args(["-e", &self.packaged("needrestart.conf"), "-e", query]);
        perl.args(["russet.service", "russet-sentinel.service", "russet@node.service"]);
        assert_eq!(run(&mut perl), expected.join(" "));
        debian
    }

    /// A file of deploy/packaging, with the paths of this machine.
    fn packaged(&self, name: &str) -> String {
        let mut text = std::fs::read_to_string(format!("{ROOT}/deploy/packaging/{name}")).expect("the file");
        for dir in ["/etc/", "/var/", "/run/"] {
            text = text.replace(dir, &format!(".{dir}"));
        }
        text.replace("/usr/lib/russet/", &format!("'{ROOT}/deploy/packaging'/"))
    }

    fn command(&self, program: &str) -> Command {
        let root = &self.0.0;
        let mut command = Command::new(program);
        command.current_dir(root).env("MACHINE", root);
        command.env("PATH", format!("{}/bin:/usr/sbin:/usr/bin:/sbin:/bin", root.display()));
        command
    }
}

#[test]
fn an_upgrade_restarts_only_the_services_that_would_start_again() {
    let Some(machine) = Machine::new("upgrade") else { return };
    let sentinel = "sentinel monitor mymaster 127.0.0.1 6379 2\nsentinel auth-pass mymaster secret";
    let open_bus = "cluster-enabled yes";
    machine.set_unit("russet", "maxmemory 1gb", "");
    machine.set_unit("russet-sentinel", &format!("{sentinel}\nrequirepass secret"), "--sentinel");
    machine.set_unit("russet@node", "port 6380", "");
    assert_eq!(machine.assert_restarts(&["russet", "russet-sentinel"]), "");

    machine.set_unit("russet", open_bus, "");
    let message = machine.assert_restarts(&["russet-sentinel"]);
    for part in ["russet.service keeps running", "cluster-bus-port-protected-mode", "systemctl restart russet.service"]
    {
        assert!(message.contains(part), "{message}");
    }

    machine.set_unit("russet-sentinel", sentinel, "--sentinel");
    machine.set_unit("russet@node", open_bus, "");
    let message = machine.assert_restarts(&[]);
    for unit in ["russet", "russet-sentinel", "russet@node"] {
        assert!(message.contains(&format!("{unit}.service keeps running")), "{message}");
    }
}

#[test]
fn an_upgrade_checks_a_service_with_its_options_user_and_directory() {
    let Some(machine) = Machine::new("unit") else { return };
    machine.set_unit("russet", "cluster-enabled yes", "--save  --bind 127.0.0.1 -::1");
    machine.assert_restarts(&["russet"]);
    for options in ["--cluster-enabled yes", "$OPTIONS"] {
        machine.set_unit("russet", "", options);
        machine.assert_restarts(&[]);
    }

    machine.set_unit("russet", "include relative.conf", "");
    machine.write("relative.conf", "maxmemory 1gb", 0o640);
    assert!(machine.assert_restarts(&[]).contains("Permission denied"));
    let group = machine.0.0.join("relative.conf").metadata().expect("the file").gid();
    machine.write("units/russet.service/SupplementaryGroups", &group.to_string(), 0o644);
    machine.assert_restarts(&["russet"]);
}

/// What the image's first process would execute for these arguments.
fn started_for(arguments: &[&str]) -> String {
    started_with(&[], arguments)
}

/// Like `started_for`, with additional environment variables.
fn started_with(variables: &[(&str, &str)], arguments: &[&str]) -> String {
    let folder = Folder::new("start");
    // A stub that prints its arguments replaces the program.
    let program = folder.0.join("russet");
    write_executable(&program, "#!/bin/sh\necho russet \"$@\"\n");
    let path = format!("{}:{}", folder.0.display(), std::env::var("PATH").unwrap_or_default());
    let mut command = Command::new(format!("{ROOT}/deploy/packaging/container-start"));
    command.args(arguments).env("PATH", path).envs(variables.iter().copied());
    // `image.rs` tests the check for a password.
    command.env("RUSSET_DEFAULT_PROTECTED_MODE", "no");
    run(&mut command).trim_end().to_owned()
}

#[test]
fn a_container_adds_options_to_its_configuration() {
    assert_eq!(started_for(&[]), "russet /etc/russet/russet.conf");
    assert_eq!(started_for(&["--maxmemory", "1gb"]), "russet /etc/russet/russet.conf --maxmemory 1gb");
    assert_eq!(started_for(&["/my.conf", "--port", "1"]), "russet /my.conf --port 1");
    assert_eq!(
        started_for(&["redis-server", "--appendonly", "yes"]),
        "russet /etc/russet/russet.conf --appendonly yes"
    );
    assert_eq!(started_for(&["redis-server", "/my.conf"]), "russet /my.conf");
    assert_eq!(started_for(&["russet", "--sentinel", "/my.conf"]), "russet --sentinel /my.conf");
    assert_eq!(started_for(&["cli", "PING"]), "russet cli PING");
    assert_eq!(started_for(&["--version"]), "russet --version");
    assert_eq!(started_for(&["echo", "a command"]), "a command");
    let license = format!("{ROOT}/LICENSE-MIT");
    assert_eq!(started_for(&[&license]), format!("russet {license}"), "a configuration may have any name");
    let window = [("RUSSET_CLUSTER_FAILBACK_WINDOW", "7000")];
    assert_eq!(started_with(&window, &["/my.conf"]), "russet /my.conf --cluster-failback-window 7000");
    assert_eq!(started_with(&window, &["cli", "PING"]), "russet cli PING");
}

#[test]
fn the_version_and_info_name_the_commit() {
    let commit = option_env!("RUSSET_BUILD_COMMIT").unwrap_or("unknown");
    let version = run(Command::new(PROGRAM).arg("--version"));
    assert!(version.trim_end().ends_with(&format!(" commit={commit}")), "{version}");
    let info = ask(&Server::start(PROGRAM, &[]), "INFO server");
    assert!(info.contains(&format!("\r\nrusset_git_sha1:{commit}\r\n")), "{info}");
}

#[test]
fn the_build_finds_only_the_commit_of_its_own_checkout() {
    let folder = Folder::new("commit");
    let write = |name: &str, line: &str| {
        let path = folder.0.join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, format!("{line}\n")).expect("a file");
    };
    let check = |root: &str, commit: &str, watched: &str| {
        let mut inputs = Vec::new();
        assert_eq!(build_script::head_commit(&folder.0.join(root), &mut inputs).as_deref(), Some(commit));
        assert!(inputs.iter().all(|path| path.exists()), "{inputs:?}");
        assert!(inputs.iter().any(|path| path.ends_with(watched)), "{inputs:?}");
    };
    write("clone/.git/HEAD", "aa");
    check("clone", "aa", "HEAD");

    write("clone/.git/HEAD", "ref: refs/heads/main");
    write("clone/.git/refs/heads/topic", "bb");
    write("clone/.git/packed-refs", "cc refs/heads/main");
    check("clone", "cc", "refs/heads");
    write("clone/.git/refs/heads/main", "dd");
    check("clone", "dd", "refs/heads/main");

    write("linked/.git", "gitdir: ../clone/.git/worktrees/linked");
    write("clone/.git/worktrees/linked/HEAD", "ref: refs/heads/topic");
    write("clone/.git/worktrees/linked/commondir", "../..");
    check("linked", "bb", "refs/heads/topic");

    write("clone/vendored/Cargo.toml", "");
    assert_eq!(build_script::head_commit(&folder.0.join("clone/vendored"), &mut Vec::new()), None);
}

#[test]
fn the_image_sets_the_mode_of_every_file_from_the_checkout() {
    let text = std::fs::read_to_string(format!("{ROOT}/Dockerfile")).expect("the Dockerfile");
    let stage = text.splitn(3, "\nFROM ").last().expect("the stages after the build");
    let name = |path| Path::file_name(Path::new(path));
    let set: Vec<_> =
        stage.lines().filter(|line| line.contains("chmod ")).flat_map(|line| line.split(' ')).map(name).collect();
    for copy in stage.lines().filter_map(|line| line.strip_prefix("COPY ")).filter(|copy| !copy.starts_with("--from")) {
        let (sources, target) = copy.rsplit_once(' ').expect("a target");
        let files = if target.ends_with('/') { sources } else { target };
        assert!(files.split(' ').all(|file| set.contains(&name(file))), "{copy}");
    }
}

#[test]
fn a_container_is_healthy_while_its_server_answers() {
    let is_healthy = |pid: &str| {
        let status = Command::new(format!("{ROOT}/deploy/packaging/container-health")).arg(pid).status();
        status.expect("bash").success()
    };
    let signal = |name: &str, pid: &str| run(Command::new("sh").args(["-c", &format!("kill -{name} {pid}")]));
    let server = Server::start(PROGRAM, &[]);
    let pid = pid_of(&server);
    assert!(is_healthy(&pid));
    // A stopped process keeps its port open, but does not reply.
    signal("STOP", &pid);
    assert!(!is_healthy(&pid));
    signal("CONT", &pid);
    assert!(is_healthy(&pid));
    drop(server);
    assert!(!is_healthy(&pid));
    let folder = Folder::new("socket");
    let socket = folder.0.join("socket");
    let server = Server::start(PROGRAM, &["--unixsocket", &socket.display().to_string()]);
    let pid = pid_of(&server);
    // The title is rewritten when its template changes.
    let template = "{title} {listen-addr}";
    assert_eq!(ask(&server, &format!("CONFIG SET port 0 proc-title-template \"{template}\"")), "+OK\r\n");
    assert!(is_healthy(&pid), "a server without a port has its socket");
    std::fs::remove_file(&socket).expect("the socket goes");
    assert!(!is_healthy(&pid));
}

/// The packages that `cargo install --git` finds. It searches all directories except hidden ones.
fn manifests(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a folder of the repository") {
        let path = entry.expect("an entry").path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if path.is_dir() && !name.starts_with('.') && name != "target" {
            manifests(&path, found);
        } else if name == "Cargo.toml" {
            found.push(path);
        }
    }
}

#[test]
fn cargo_install_finds_one_package_with_programs() {
    let mut found = Vec::new();
    manifests(Path::new(ROOT), &mut found);
    let has_programs = |path: &PathBuf| {
        let text = std::fs::read_to_string(path).expect("a manifest");
        text.contains("[[bin]]") || path.with_file_name("src/main.rs").exists()
    };
    assert_eq!(found.into_iter().filter(has_programs).collect::<Vec<_>>(), [Path::new(ROOT).join("Cargo.toml")]);
}

/// `scripts/check-install` also builds the crate, which takes minutes.
#[test]
fn the_crate_contains_what_the_build_script_reads() {
    let arguments = ["package", "--package", "russet-native", "--list", "--allow-dirty", "--frozen"];
    let output = Command::new(env!("CARGO")).current_dir(ROOT).args(arguments).output().expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listed = String::from_utf8(output.stdout).expect("UTF-8");
    for file in std::fs::read_dir(Path::new(ROOT).join("crates/native/lua")).expect("a directory") {
        let path = format!("lua/{}", file.expect("a file").file_name().display());
        assert!(listed.lines().any(|line| line == path), "{path} is not packaged");
    }
}
