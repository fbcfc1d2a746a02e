"""The chart's CronJob, and the restores that "Backups" in docs/operations/kubernetes.md describes."""

import json
import re
from contextlib import closing

import object_storage
import registry
import release
from manual import run_example
from nodes import NODES
from release import NAME, Access, Version
from scenarios import operation, require_cluster
from testbed import TIMEOUT_SECONDS, kubectl, resources, wait_for
from workload import ClusterRouter, Router

CRON_JOB = f"cronjob/{NAME}-backup"
EXAMPLE_BACKUP = "backup-2027-01-01T030000Z"
YEARLY = "backup.schedule=@yearly"


def backup(version: Version) -> None:
    require_cluster(version)
    keys = [f"saved:{number}" for number in range(100)]
    with closing(ClusterRouter(Access())) as router:
        for key in keys:
            router.call("SET", key, key)
    with operation("let the CronJob write a backup"):
        release.upgrade(version, "backup.enabled=true", "backup.size=1Gi", "backup.schedule=* * * * *")
        name = wait_for_scheduled_backup()

    # The restore resumes the CronJob, which must not rotate this backup out.
    release.upgrade(version, YEARLY)

    # The second restore must not take the first one's completion for its own.
    for _ in range(2):
        with closing(ClusterRouter(Access())) as router:
            for key in [*keys, "unsaved"]:
                router.call("SET", key, "later")
            run_example(f"RESTORE={EXAMPLE_BACKUP} |", {EXAMPLE_BACKUP: name})
            assert router.read_all(keys) == {key: key.encode() for key in keys}
            assert router.call("GET", "unsaved") is None
        print(f"    restored {name}")
    release.upgrade(version, "backup.enabled=false")


def bucket(version: Version) -> None:
    """Uploads a cluster's backup, deletes the release with all its volumes, and restores a new one."""
    require_cluster(version)
    object_storage.start()
    keys = [f"uploaded:{number}" for number in range(100)]
    with closing(ClusterRouter(Access())) as router:
        for key in keys:
            router.call("SET", key, key)
    settings = [
        *["backup.enabled=true", "backup.size=1Gi", YEARLY, "backup.upload.enabled=true"],
        f"backup.upload.remote={object_storage.BUCKET}",
        f"backup.upload.existingSecret={NAME}-bucket",
        f"backup.upload.image={registry.build_rclone_image()}",
    ]
    release.upgrade(version, *settings)
    set_clocks()
    name = upload_by_retry()
    assert f"{name} keys=" in run_example("files/bucket list", {"NAMESPACE": "default"})
    print(f"    a retry uploaded {name}, and wrote no other backup")

    release.install(version, "mode=standalone", *settings)
    set_clocks()
    run_example("RESTORE_FROM=", {EXAMPLE_BACKUP: name, "NAMESPACE": "default"})
    with closing(Router(Access())) as server:
        assert server.read_all(keys) == {key: key.encode() for key in keys}
    print("    restored it into a new release")


def set_clocks() -> None:
    """S3 refuses a request whose signature is 15 minutes old, and the guests' clocks fall behind by more."""
    for node in NODES:
        node.set_clock()


def upload_by_retry() -> str:
    """Runs a Job whose first attempt lacks the credentials, and returns the name of its backup."""
    kubectl("delete", f"secret/{NAME}-bucket", "job/upload", "--ignore-not-found")
    kubectl("create", "job", "upload", f"--from={CRON_JOB}")
    attempts = "--selector=job-name=upload"
    wait_for("an attempt to fail", lambda: resources("pods", attempts, "--field-selector=status.phase=Failed"))
    run_example("--from-file=rclone.conf")
    wait_for_completion("upload")
    log = kubectl("logs", attempts, "--container=backup", "--tail=-1")
    names: list[str] = re.findall(r"Saved .* to /backups/(\S+)", log)
    assert len(names) == 1, log
    return names[0]


def wait_for_scheduled_backup() -> str:
    """Suspends the CronJob once it has started a Job, and returns the name of that Job's backup."""
    wait_for("a scheduled Job", scheduled_jobs)
    kubectl("patch", CRON_JOB, "--patch", json.dumps({"spec": {"suspend": True}}))
    job = scheduled_jobs()[0]
    wait_for_completion(job)
    log = kubectl("logs", f"job/{job}")
    name = re.search(r"backup-[\d-]+T\d+Z", log)
    assert name, log
    return name[0]


def scheduled_jobs() -> list[str]:
    names = (job["metadata"]["name"] for job in resources("jobs"))
    return [name for name in names if name.startswith(f"{NAME}-backup-")]


def wait_for_completion(job: str) -> None:
    kubectl("wait", f"job/{job}", "--for=condition=complete", f"--timeout={TIMEOUT_SECONDS}s")
