"""The backup Job with a real S3 server, and the restore from its bucket."""

import copy
import json
import os
import shutil
import subprocess
import uuid
from pathlib import Path

from kubelet import GATEWAY, RCLONE_IMAGE, WORK, ContainerError, Pod, Resource, find, publish
from release import TIMEOUT_SECONDS, Release, wait_until

VOLUME = WORK / "claims/cache-backups"
PREFIX = "offsite:backups/cache.default.svc"
SECRET_KEY = "the-secret-key"
RCLONE_CONFIG = f"""[offsite]
type = s3
provider = SeaweedFS
endpoint = http://{GATEWAY}:8333
access_key_id = test
secret_access_key = {SECRET_KEY}
"""
SECRET = {"kind": "Secret", "metadata": {"name": "bucket"}, "stringData": {"rclone.conf": RCLONE_CONFIG}}
UPLOAD = {"enabled": True, "remote": "offsite:backups/", "existingSecret": "bucket"}


def object_storage() -> None:
    start_storage()
    release = install()
    release.admin("cache-0").set("key", "kept")

    print("Without the Secret, each Job fails, but writes one backup and rotates.")
    for _ in range(3):
        job = create_job(release)
        assert failed_container(release, job) == "transfer"
    names = local_backups()
    assert len(names) == 2
    assert "rclone.conf is missing" in (WORK / "cache-backup-transfer.log").read_text()

    print("A retry only uploads.")
    release.resources.append(SECRET)
    assert failed_container(release, job) is None
    assert local_backups() == uploaded_backups() == names

    print("An old backup that cannot be deleted fails the Job, but the new one is uploaded and not repeated.")
    (VOLUME / names[0]).chmod(0o500)
    job = create_job(release)
    for _ in range(2):
        assert failed_container(release, job) == "finish"
    names = local_backups()
    assert len(names) == 3
    assert uploaded_backups() == names

    print("A restore from the volume needs no bucket, and writes no backup.")
    release.resources.remove(SECRET)
    release.admin("cache-0").flushall()
    assert failed_container(release, create_job(release, RESTORE=names[-1])) is None
    assert release.admin("cache-0").get("key") == "kept"
    assert local_backups() == names

    release.pods["cache-0"].kill()
    shutil.rmtree(WORK / "claims")
    restore_into_new_release(intact=names[-1], damaged=names[0])
    assert uploaded_backups() == names
    assert all(SECRET_KEY not in log.read_text() for log in WORK.glob("cache-*.log"))


def restore_into_new_release(*, intact: str, damaged: str) -> None:
    release = install()
    release.resources.append(SECRET)
    server = release.admin("cache-0")
    server.set("new", "value")

    print("A restore of an unnamed or a damaged backup changes nothing.")
    rclone("copyto", "/etc/hosts", f"{PREFIX}/{damaged}/russet-shard-001.rdb")
    for name in "", damaged:
        assert failed_container(release, create_job(release, RESTORE=name, RESTORE_FROM=PREFIX)) == "transfer"
    assert f"{intact} keys=1" in (WORK / "cache-backup-transfer.log").read_text()
    assert server.keys() == ["new"]
    assert not list(VOLUME.iterdir())

    print("A release without the old volumes is restored from the bucket.")
    assert failed_container(release, create_job(release, RESTORE=intact, RESTORE_FROM=PREFIX)) is None
    assert server.mget("key", "new") == ["kept", None]
    assert not list(VOLUME.iterdir())


def install() -> Release:
    release = Release(mode="standalone", backup={"enabled": True, "keep": 2, "upload": UPLOAD})
    publish("cache.default.svc", release.pods["cache-0"].ip)
    return release


def create_job(release: Release, **variables: str) -> Resource:
    """Does what `kubectl create job --from` and `kubectl set env` do."""
    job = copy.deepcopy(find(release.resources, "CronJob", "cache-backup")["spec"]["jobTemplate"])
    pod = job["spec"]["template"]
    pod["metadata"]["labels"]["controller-uid"] = str(uuid.uuid4())
    for container in pod["spec"].get("initContainers", []) + pod["spec"]["containers"]:
        container["env"] += [{"name": name, "value": value} for name, value in variables.items()]
    return job


def failed_container(release: Release, job: Resource) -> str | None:
    """Runs one attempt of a Job."""
    try:
        pod = Pod(release.resources, job, "cache-backup")
    except ContainerError as error:
        return str(error)
    return pod.spec["containers"][0]["name"] if pod.processes[0].wait(TIMEOUT_SECONDS) else None


def local_backups() -> list[str]:
    return sorted(path.parent.name for path in VOLUME.glob("*/manifest.json"))


def uploaded_backups() -> list[str]:
    objects = rclone("lsf", "--recursive", PREFIX).split()
    return sorted(name.partition("/")[0] for name in objects if name.endswith("/manifest.json"))


def start_storage() -> None:
    """Starts SeaweedFS on the pods' network, and fills the stand-in for rclone's image."""
    tools = Path(os.environ["RUSSET_TEST_S3_TOOLS"])
    RCLONE_IMAGE.mkdir()
    os.chmod(shutil.copy(tools / "rclone", RCLONE_IMAGE), 0o755)
    subprocess.run(["busybox", "--install", "-s", RCLONE_IMAGE], check=True)

    directory = WORK / "s3"
    directory.mkdir()
    user = {"name": "test", "credentials": [{"accessKey": "test", "secretKey": SECRET_KEY}], "actions": ["Admin"]}
    (directory / "users.json").write_text(json.dumps({"identities": [user]}))
    (WORK / "rclone.conf").write_text(RCLONE_CONFIG)
    # The server has sockets with fixed names in /tmp. Its private /tmp may hide the tools, so it runs from a copy.
    shutil.copy(tools / "weed", directory)
    script = f"""mount -t tmpfs tmpfs /tmp
        exec ./weed server -dir=. -ip={GATEWAY} -master.telemetry=false -master.peers=none -volume.max=32 \
            -s3 -s3.config=users.json >../s3.log 2>&1"""
    subprocess.Popen(["unshare", "--mount", "sh", "-ec", script], cwd=directory, env={"PATH": os.environ["PATH"]})
    wait_until(lambda: rclone("copyto", "/etc/hosts", "offsite:backups/probe") == "")


def rclone(*arguments: str) -> str:
    command = [RCLONE_IMAGE / "rclone", f"--config={WORK}/rclone.conf", "--low-level-retries=2", *arguments]
    result = subprocess.run(command, env={"HOME": str(WORK)}, capture_output=True, text=True)
    assert result.returncode == 0, result.stderr
    return result.stdout
