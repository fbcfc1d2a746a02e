"""The chart's CronJob, and the restore that "Backups" in docs/helm.md describes."""

import json
import re
from contextlib import closing

import release
from release import NAME, Access, Version
from scenarios import operation, require_cluster
from testbed import TIMEOUT_SECONDS, kubectl, resources, wait_for
from workload import ClusterRouter

CRON_JOB = f"cronjob/{NAME}-backup"


def backup(version: Version) -> None:
    require_cluster(version)
    keys = [f"saved:{number}" for number in range(100)]
    with closing(ClusterRouter(Access())) as router:
        for key in keys:
            router.call("SET", key, key)
    with operation("let the CronJob write a backup"):
        release.upgrade(version, "backup.enabled=true", "backup.size=1Gi", "backup.schedule=* * * * *")
        name = wait_for_scheduled_backup()

    with closing(ClusterRouter(Access())) as router:
        for key in [*keys, "unsaved"]:
            router.call("SET", key, "later")
        restore(name)
        assert router.read_all(keys) == {key: key.encode() for key in keys}
        assert router.call("GET", "unsaved") is None
    print(f"    restored {name}")
    kubectl("delete", "job", "restore")
    release.upgrade(version, "backup.enabled=false")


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


def restore(name: str) -> None:
    job = kubectl("create", "job", "restore", f"--from={CRON_JOB}", "--dry-run=client", "--output=yaml")
    job = kubectl("set", "env", "--local", "--filename=-", "--output=yaml", f"RESTORE={name}", stdin=job)
    kubectl("create", "--filename=-", stdin=job)
    wait_for_completion("restore")


def wait_for_completion(job: str) -> None:
    kubectl("wait", f"job/{job}", "--for=condition=complete", f"--timeout={TIMEOUT_SECONDS}s")
