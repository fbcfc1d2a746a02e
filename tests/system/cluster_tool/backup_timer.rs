//! The command of the systemd timer, its text file for node_exporter, and the alerts.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use super::backup_schedule::{listed, standalone};
use super::harness::{Lab, RUSSET, expect};
use crate::environment;
use crate::s3::{BUCKET, S3Server};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const UNIT: &str = include_str!("../../../deploy/packaging/russet-backup.service");

/// A server with a password, its configuration file, and the programs of a package.
fn installation() -> Lab {
    let lab = standalone();
    lab.call::<()>(0, "CONFIG SET requirepass secret");
    fs::write(lab.dir.join("russet.conf"), "requirepass secret").expect("a file");
    symlink(RUSSET, lab.dir.join("russet")).expect("a link");
    symlink(format!("{ROOT}/deploy/helm/russet/files/bucket"), lab.dir.join("russet-bucket")).expect("a link");
    let script = "russet-scheduled-backup";
    symlink(format!("{ROOT}/deploy/packaging/{script}"), lab.dir.join(script)).expect("a link");
    lab
}

/// The unit's command and variables, with the lab's address and directories.
fn unit(lab: &Lab) -> Command {
    let values = |prefix| UNIT.lines().filter_map(move |line| line.strip_prefix(prefix));
    let program = values("ExecStart=/usr/bin/").next().expect("a command");
    let writable = format!("/var/lib/{}", values("StateDirectory=").next().expect("a directory"));
    let mut command = Command::new(lab.dir.join(program));
    command.env_clear().current_dir(&lab.dir).env("PATH", format!("{}:/usr/bin:/bin", lab.dir.display()));
    for (name, value) in values("Environment=").filter_map(|assignment| assignment.split_once('=')) {
        command.env(name, value.replace("/etc/russet/", "").replace(&writable, "all"));
    }
    command.env("ADDRESS", format!("127.0.0.1:{}", lab.port(0)));
    command
}

fn reported_time(lab: &Lab) -> u64 {
    let text = fs::read_to_string(lab.dir.join("backup.prom")).expect("the text file");
    let (_, time) = text.split_once("russet_backup_last_success_timestamp_seconds{directory=\"all\"} ").expect(&text);
    time.trim_end().parse().expect("a time")
}

#[test]
fn a_backup_of_the_systemd_unit_can_be_restored() {
    let lab = installation();
    expect(&mut unit(&lab), 0, "Saved 1 key");
    let target = standalone();
    target.call::<()>(0, "FLUSHALL");
    target.ok(&format!("cluster restore @0 {} --yes", listed(&lab)[0].display()));
    assert_eq!(target.call::<String>(0, "GET key"), "kept");

    // Mistakes in the optional settings fail the run, but prevent no backup.
    expect(unit(&lab).env("METRICS_FILE", "missing/backup.prom"), 1, "Saved 1 key");
    expect(unit(&lab).env("REMOTE", BUCKET), 1, "requires CLUSTER_NAME");
    assert_eq!(listed(&lab).len(), 3);
}

#[test]
fn a_failed_upload_fails_the_run_and_its_retry_only_uploads() {
    let Some(s3) = S3Server::start() else { return };
    let lab = installation();
    symlink(s3.tools.join("rclone"), lab.dir.join("rclone")).expect("a link");
    let settings = [("REMOTE", BUCKET), ("CLUSTER_NAME", "shop"), ("KEEP", "1"), ("METRICS_FILE", "backup.prom")];
    let config = fs::read_to_string(s3.config()).expect("rclone's configuration");
    fs::write(lab.dir.join("rclone.conf"), config.replace(crate::s3::SECRET_KEY, "wrong")).expect("a file");
    expect(unit(&lab).envs(settings), 1, "russet-backup-upload");
    expect(unit(&lab).envs(settings), 1, "Deleted");
    assert_eq!(reported_time(&lab), 0);

    let backups = listed(&lab);
    fs::write(lab.dir.join("rclone.conf"), config).expect("a file");
    expect(unit(&lab).envs(settings).arg("--upload-only"), 0, "Uploaded");
    assert_eq!(listed(&lab), backups);
    let time = reported_time(&lab);
    assert_eq!(lab.json("cluster list-backups all")["backups"][0]["started_at"], time);

    // An old backup that cannot be deleted fails the run, but does not prevent the upload.
    fs::create_dir(backups[0].join("russet-shard-009.rdb")).expect("a directory");
    expect(unit(&lab).envs(settings), 1, "Uploaded");
    assert_eq!(reported_time(&lab), time);
    assert_eq!(s3.objects(&format!("{BUCKET}/shop")).len(), 6);
}

#[test]
fn the_alerts_fire_for_backups_that_are_late_or_have_never_succeeded() {
    let Some(prometheus) = environment::text("RUSSET_TEST_PROMETHEUS").filter(|path| !path.is_empty()) else {
        environment::skip("RUSSET_TEST_PROMETHEUS is not set; scripts/test --extended installs Prometheus");
        return;
    };
    let promtool = || Command::new(Path::new(&prometheus).with_file_name("promtool"));
    expect(promtool().args(["test", "rules", &format!("{ROOT}/tests/data/backup-alerts-test.yaml")]), 0, "SUCCESS");

    let lab = installation();
    expect(unit(&lab).env("METRICS_FILE", "backup.prom").env("DIRECTORY", r#"a "quoted\ name"#), 0, "");
    let text_file = File::open(lab.dir.join("backup.prom")).expect("the text file");
    expect(promtool().args(["check", "metrics"]).stdin(text_file), 0, "");
}
