//! The script that copies backups to object storage and back. As in rclone's image, it has only rclone and BusyBox.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use super::harness::{Lab, RUSSET, expect, wait_until};
use super::kms_relay;
use crate::s3::{ACCESS_KEY, BUCKET, S3Server, SECRET_KEY};

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/deploy/helm/russet/files/bucket");
const REMOTE: &str = "offsite:backups/shop";
const SHARD_FILE: &str = "russet-shard-001.rdb";

/// A server with one key, whose backups go to the directory `all`.
struct Site {
    lab: Lab,
    s3: S3Server,
}

impl Site {
    fn start() -> Option<Site> {
        let s3 = S3Server::start()?;
        let mut lab = Lab::new();
        lab.start(0, RUSSET, "--cluster-enabled no --rdbcompression no");
        lab.ok("ping @0 --wait 60");
        lab.call::<()>(0, "SET key kept");
        let applets = lab.dir.join("bin");
        fs::create_dir(&applets).expect("a directory");
        expect(Command::new("busybox").args(["--install", "-s"]).arg(applets), 0, "");
        Some(Site { lab, s3 })
    }

    /// Returns the new backup's name.
    fn back_up(&self, options: &str) -> String {
        let result = self.lab.json(&format!("cluster backup @0 all --keep 9 {options}"));
        result["directory"].as_str().and_then(|path| path.strip_prefix("all/")).expect("a directory").to_owned()
    }

    fn script(&self, arguments: &[&str]) -> Command {
        let mut command = self.s3.command("sh");
        command.env("PATH", format!("{}/bin:{}", self.lab.dir.display(), self.s3.tools.display()));
        command.current_dir(&self.lab.dir).arg(SCRIPT).args(arguments);
        command
    }

    fn upload(&self) -> Command {
        self.script(&["upload", "all", REMOTE])
    }

    fn download(&self, name: &str) -> Command {
        self.script(&["download", REMOTE, name, "copy"])
    }

    fn list(&self) -> String {
        expect(&mut self.script(&["list", REMOTE]), 0, "")
    }

    fn assert_restorable(&self, name: &str) {
        expect(&mut self.download(name), 0, "Downloaded");
        self.lab.call::<()>(0, "FLUSHALL");
        self.lab.ok("cluster restore @0 copy --yes");
        assert_eq!(self.lab.call::<String>(0, "GET key"), "kept");
    }
}

/// A script and its children, which are killed on drop.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

#[test]
fn a_clusters_complete_backups_are_uploaded_newest_first_and_outlive_the_volume() {
    let Some(site) = Site::start() else { return };
    let all = site.lab.dir.join("all");
    let [renamed, incomplete, older, newer] = [(); 4].map(|()| site.back_up("--cluster-name shop"));
    site.back_up("--cluster-name shop2");
    fs::rename(all.join(renamed), all.join("renamed")).expect("the backup is renamed");
    fs::remove_file(all.join(incomplete).join("manifest.json")).expect("the manifest is removed");

    let upload = ["upload", "all", REMOTE, "shop"];
    let output = expect(&mut site.script(&upload), 0, "");
    assert_eq!(output, format!("Uploaded {newer} to {REMOTE}.\nUploaded {older} to {REMOTE}.\n"));
    // The systemd timer has the system's shell and tools.
    let output = expect(site.s3.command(SCRIPT).current_dir(&site.lab.dir).args(upload), 0, "");
    assert_eq!(output, format!("{newer} is already in {REMOTE}.\n{older} is already in {REMOTE}.\n"));

    fs::remove_dir_all(all).expect("the volume is lost");
    expect(&mut site.upload(), 1, "contains no complete, dated backup");
    site.lab.call::<()>(0, "FLUSHALL");
    let empty = site.back_up("--cluster-name shop");
    expect(&mut site.upload(), 0, "Uploaded");
    assert_eq!(site.list(), format!("{older} keys=1\n{newer} keys=1\n{empty} keys=0\n"));

    site.assert_restorable(&newer);
    let file = fs::metadata(site.lab.dir.join("copy").join(SHARD_FILE)).expect("the downloaded file");
    assert_eq!(file.permissions().mode() & 0o777, 0o600);
    expect(&mut site.download(&older), 1, "is not empty");
}

#[test]
fn a_killed_upload_is_no_backup_until_the_next_run_completes_it() {
    let Some(site) = Site::start() else { return };
    site.lab.call::<()>(0, "SETRANGE large 8000000 x");
    let name = site.back_up("");

    // The small label arrives, while the shard's file would take hours.
    let mut slow = site.upload();
    slow.env("RCLONE_BWLIMIT_FILE", "1k").process_group(0).stdout(Stdio::null());
    let upload = ProcessGroup(slow.spawn().expect("the script starts"));
    wait_until(|| !site.s3.objects(BUCKET).is_empty());
    drop(upload);
    assert_eq!(site.s3.objects(BUCKET), [format!("shop/{name}/schedule.json")]);
    expect(&mut site.script(&["list", REMOTE]), 1, "contains no complete backup\n");
    expect(&mut site.download(&name), 1, "is missing or incomplete");

    // Large files are uploaded in parts.
    expect(site.upload().env("RCLONE_S3_UPLOAD_CUTOFF", "5M"), 0, "Uploaded");
    expect(&mut site.upload(), 0, "is already in");
    site.assert_restorable(&name);
}

#[test]
fn a_damaged_object_is_reported_and_kept_and_blocks_no_other_backup() {
    let Some(site) = Site::start() else { return };
    let damaged = site.back_up("");
    expect(&mut site.upload(), 0, "Uploaded");
    let object = format!("{REMOTE}/{damaged}/{SHARD_FILE}");
    site.s3.damage(&object);
    let bytes = site.s3.rclone(&["cat", &object]);

    let later = site.back_up("");
    let output = expect(&mut site.upload(), 1, &format!("{object} differs"));
    assert_eq!(output, format!("Uploaded {later} to {REMOTE}.\n"));
    assert_eq!(site.s3.rclone(&["cat", &object]), bytes);
    expect(&mut site.download(&damaged), 1, &format!("{SHARD_FILE}: FAILED"));
    site.lab.fails("cluster restore @0 copy --flush --yes", "incomplete");
    site.assert_restorable(&later);

    // A manifest never joins an object that differs.
    site.s3.rclone(&["deletefile", &format!("{REMOTE}/{damaged}/manifest.json")]);
    expect(&mut site.upload(), 1, &format!("{object} differs"));
    assert_eq!(site.list(), format!("{later} keys=1\n"));

    site.s3.rclone(&["deletefile", &object]);
    expect(&mut site.upload(), 0, &format!("Uploaded {damaged}"));
}

#[test]
fn backups_are_uploaded_and_downloaded_although_etags_are_not_md5() {
    let Some(site) = Site::start() else { return };
    site.lab.call::<()>(0, "SETRANGE large 6000000 x");
    let name = site.back_up("");
    let endpoint = format!("endpoint=http://127.0.0.1:{}", kms_relay::listen(site.s3.port));
    site.s3.rclone(&["config", "update", "offsite", &endpoint]);

    // The shard's file is uploaded in parts. A retry would skip an object that rclone has rejected but not deleted.
    expect(site.upload().env("RCLONE_S3_UPLOAD_CUTOFF", "5M").env("RCLONE_RETRIES", "1"), 0, "Uploaded");
    assert_eq!(expect(&mut site.upload(), 0, ""), format!("{name} is already in {REMOTE}.\n"));

    // rclone takes the ETag for a checksum only if the object was uploaded in one part.
    let file = format!("{}/all/{name}/{SHARD_FILE}", site.lab.dir.display());
    let object = format!("{REMOTE}/{name}/{SHARD_FILE}");
    site.s3.rclone(&["copyto", "--ignore-times", "--ignore-checksum", &file, &object]);
    site.assert_restorable(&name);

    site.s3.damage(&object);
    expect(&mut site.upload(), 1, &format!("{object} differs"));
    expect(&mut site.script(&["download", REMOTE, &name, "damaged"]), 1, &format!("{SHARD_FILE}: FAILED"));
}

#[test]
fn a_crypt_remote_is_compared_by_sizes_and_a_wrong_password_is_reported() {
    let Some(site) = Site::start() else { return };
    let name = site.back_up("");
    let options = ["password=secret", "filename_encryption=off", "directory_name_encryption=false"];
    site.s3.rclone(&[&["config", "create", "vault", "crypt", &format!("remote={BUCKET}")], &options[..]].concat());
    let upload = ["upload", "all", "vault:shop"];
    expect(&mut site.script(&upload), 0, "Uploaded");

    site.s3.damage(&format!("{REMOTE}/{name}/{SHARD_FILE}.bin"));
    expect(&mut site.script(&upload), 0, "Only sizes were compared");
    expect(&mut site.script(&["download", "vault:shop", &name, "copy"]), 1, "cannot download");

    // SeaweedFS cannot archive objects, so a wrapper of rclone fails to read them.
    let wrapper = site.lab.dir.join("bin/rclone");
    let rclone = site.s3.tools.join("rclone");
    let text = format!("#!/bin/sh\ncase $* in *--download*) exit 1 ;; esac\nexec '{}' \"$@\"\n", rclone.display());
    fs::write(&wrapper, text).expect("the wrapper");
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755)).expect("the wrapper is executable");
    expect(&mut site.script(&upload), 0, "so its contents are unchecked");
    fs::remove_file(wrapper).expect("the wrapper is removed");

    site.s3.rclone(&["config", "update", "vault", "password=wrong"]);
    expect(&mut site.script(&upload), 1, "cannot decrypt");
    expect(&mut site.script(&["list", "vault:shop"]), 0, "no backup in vault:shop can be read");
    let later = site.back_up("");
    expect(&mut site.script(&upload), 1, "cannot decrypt");
    let listing = expect(&mut site.script(&["list", "vault:shop"]), 0, "");
    assert_eq!(listing, format!("{name} unreadable\n{later} keys=1\n"));

    site.s3.rclone(&["config", "update", "vault", "filename_encryption=standard"]);
    expect(&mut site.script(&["list", "vault:shop"]), 1, "the password of a crypt remote");
}

#[test]
fn a_damaged_local_backup_is_not_uploaded_and_blocks_no_other() {
    let Some(site) = Site::start() else { return };
    let [intact, damaged] = [(); 2].map(|()| site.back_up(""));
    fs::write(site.lab.dir.join("all").join(&damaged).join(SHARD_FILE), "damaged").expect("the file is replaced");
    expect(&mut site.upload(), 1, &format!("{damaged} is damaged"));
    let expected = ["manifest.json", SHARD_FILE, "schedule.json"].map(|file| format!("{intact}/{file}"));
    assert_eq!(site.s3.objects(REMOTE), expected);

    let all = site.lab.dir.join("all");
    fs::write(all.join(&damaged).join("schedule.json"), "").expect("the label is truncated");
    expect(&mut site.upload(), 0, "schedule.json is truncated");

    // Two copies that lack the same file are equal, but are no backup.
    fs::remove_file(all.join(&intact).join(SHARD_FILE)).expect("the file is removed");
    site.s3.rclone(&["deletefile", &format!("{REMOTE}/{intact}/{SHARD_FILE}")]);
    expect(&mut site.upload(), 1, &format!("{intact} is damaged"));
}

#[test]
fn a_manifest_that_omits_a_checksum_is_neither_uploaded_nor_downloaded() {
    let Some(site) = Site::start() else { return };
    let cluster = Lab::cluster(3, 0, "");
    let result = cluster.json(&format!("cluster backup @0 {}/all --keep 9", site.lab.dir.display()));
    let directory = result["directory"].as_str().expect("a directory");
    let (_, name) = directory.rsplit_once('/').expect("an absolute path");
    let manifest = format!("{directory}/manifest.json");
    let intact = fs::read_to_string(&manifest).expect("the manifest");
    let after_first_checksum = intact.find("\"source\"").expect("the first file's source");
    let truncated = &intact[..after_first_checksum];
    let misnamed = intact.replace("shard-002", "shard-0?2");

    for damaged in [truncated, &misnamed] {
        fs::write(&manifest, damaged).expect("the manifest is replaced");
        expect(&mut site.upload(), 1, "manifest is truncated or invalid");
        assert!(site.s3.objects(BUCKET).is_empty());
    }

    fs::write(&manifest, truncated).expect("the manifest is replaced");
    site.s3.rclone(&["copy", directory, &format!("{REMOTE}/{name}")]);
    expect(&mut site.upload(), 1, "manifest is truncated or invalid");
    assert_eq!(site.list(), format!("{name} damaged\n"));
    expect(&mut site.download(name), 1, "is damaged; download another backup");
    assert!(!site.lab.dir.join("copy/manifest.json").exists());
}

#[test]
fn bad_settings_and_unreachable_storage_fail_without_showing_credentials() {
    let Some(mut site) = Site::start() else { return };
    site.back_up("");
    let assert_fails = |command: &mut Command, cause: &str| {
        let output = command.output().expect("the script runs");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert_eq!(output.status.code(), Some(1), "{text}");
        assert!(text.contains(cause), "{text}");
        assert!(!text.contains(SECRET_KEY), "{text}");
        assert!(!text.contains(ACCESS_KEY), "{text}");
    };
    expect(&mut site.script(&["upload", "all"]), 2, "Usage:");
    for remote in ["backups/shop", &format!("offsite,secret_access_key={SECRET_KEY}:backups")] {
        assert_fails(&mut site.script(&["upload", "all", remote]), "NAME:BUCKET/PREFIX");
    }

    for mistyped in ["offsite:bakcups/shop", "offsite:backups/sohp"] {
        assert_fails(&mut site.script(&["list", mistyped]), "may not exist");
    }
    assert_fails(&mut site.script(&["download", "offsite:bakcups/shop", "backup", "copy"]), "may not exist");

    let valid = fs::read_to_string(site.s3.config()).expect("the configuration");
    let file = site.lab.dir.join("rclone.conf");
    assert_fails(site.upload().env("RCLONE_CONFIG", &file), "is missing");
    for (replacement, cause) in [("secret_access_key ", "invalid"), ("secret_access_key = wrong-", "cannot list")] {
        fs::write(&file, valid.replace("secret_access_key = ", replacement)).expect("the configuration");
        assert_fails(site.upload().env("RCLONE_CONFIG", &file), cause);
    }

    site.s3.process.kill();
    assert_fails(&mut site.upload(), "cannot list");
}
