"""Boots the cluster if asked to, and runs the steps. tests/kubernetes/run describes the arguments."""

import argparse
import signal
import sys
from collections.abc import Callable
from pathlib import Path

import backups
import control_plane
import full_cache
import registry
import relay
import scenarios
import volumes
import zones
from nodes import NODES, build_slow_clock
from release import Version, create_certificate
from testbed import (
    HERE,
    LOGS,
    REPOSITORY,
    RUN,
    ZONE_LABEL,
    create_network,
    is_ready,
    kubectl,
    resources,
    run,
    spawn,
    wait_for,
)

STEPS: dict[str, Callable[[Version], None]] = {
    "install": scenarios.install,
    "backup": backups.backup,
    "delete-pod": scenarios.delete_pod,
    "delete-volume": scenarios.delete_volume,
    "grow": scenarios.grow,
    "shrink": scenarios.shrink,
    "roll-back-scaling": scenarios.roll_back_scaling,
    "repair-pod": scenarios.repair_pod,
    "kill-node": scenarios.kill_node,
    "drain": scenarios.drain,
    "reconfigure": scenarios.reconfigure,
    "shrink-without-hooks": scenarios.shrink_without_hooks,
    "small-memory": full_cache.small_memory,
    "memory": full_cache.memory,
    "tls-proxy": scenarios.tls_proxy,
    "standalone": scenarios.standalone,
    "sentinel": scenarios.sentinel,
    "sentinel-upgrade": scenarios.sentinel_upgrade,
    "relay": relay.fail_over_and_upgrade,
    "zones": zones.install,
    "lose-zone": zones.lose_zone,
    "bucket": backups.bucket,
}
# These steps also take the previous version.
UPGRADES: dict[str, Callable[[Version, Version], None]] = {"zones-upgrade": zones.upgrade, "upgrade": scenarios.upgrade}
STEP_NAMES = [*UPGRADES, *STEPS]


def main() -> None:
    arguments = parse_arguments()
    if arguments.boot:
        boot()
    if arguments.up:
        print("Press Ctrl-C to remove the cluster.")
        signal.pause()
    version = Version(REPOSITORY, arguments.program.resolve())
    try:
        for step in arguments.steps:
            print(step)
            if step in UPGRADES:
                UPGRADES[step](version, Version(export(arguments.previous_commit), arguments.previous.resolve()))
            else:
                STEPS[step](version)
    except Exception:
        save_logs()
        raise
    print("OK")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("scripts/check-guest kubernetes", add_help=False)
    parser.add_argument("--boot", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("--up", action="store_true")
    parser.add_argument("--program", type=Path)
    parser.add_argument("--previous", type=Path)
    parser.add_argument("--previous-commit")
    parser.add_argument("steps", nargs="*", metavar="STEP", default=STEP_NAMES)
    arguments = parser.parse_args()
    if not arguments.up:
        if unknown := set(arguments.steps) - set(STEP_NAMES):
            parser.error(f"unknown step {unknown.pop()}; the steps are {', '.join(STEP_NAMES)}")
        if not (arguments.program and arguments.program.is_file()):
            parser.error("--program must name a file")
        has_previous = arguments.previous and arguments.previous.is_file() and arguments.previous_commit
        if UPGRADES.keys() & arguments.steps and not has_previous:
            parser.error("an upgrade needs the file --previous, and --previous-commit")
    return arguments


def boot() -> None:
    print(f"Booting the cluster; the logs are in {LOGS}")
    RUN.mkdir(0o700)
    LOGS.mkdir()
    create_network()
    for name in volumes.DISKS:
        volumes.erase(name)
    control_plane.start()
    # The guests' clocks fall behind, so a later certificate would not be valid there yet.
    create_certificate()
    build_slow_clock()
    for node in NODES:
        node.create()
        node.boot()
    registry.build_pause_image()
    for daemon in "registry", "volumes":
        spawn(daemon, sys.executable, "-B", HERE / f"{daemon}.py")
    NODES[0].route_services()
    wait_for("the nodes", lambda: sum(map(is_ready, resources("nodes"))) == len(NODES))
    for node in NODES:
        kubectl("label", "node", node.name, f"{ZONE_LABEL}={node.zone}")
    volumes.create_zonal_class()
    print("The nodes are ready.")


def export(commit: str) -> Path:
    """Extracts the files of a commit that its image and its chart need."""
    directory = RUN / run("git", "-C", REPOSITORY, "rev-parse", "--verify", f"{commit}^{{commit}}")
    directory.mkdir(exist_ok=True)
    paths = "Dockerfile", "config", "deploy", "scripts"
    run("git", "-C", REPOSITORY, "archive", f"--output={directory}.tar", commit, *paths)
    run("tar", "-xf", f"{directory}.tar", "-C", directory)
    return directory


def save_logs() -> None:
    (LOGS / "events.log").write_text(kubectl("get", "events", "--sort-by=lastTimestamp"))
    for pod in filter(lambda pod: pod["status"]["phase"] != "Pending", resources("pods")):
        name = pod["metadata"]["name"]
        run("sh", "-c", 'kubectl logs "$1" --all-containers >"$2" 2>&1 || true', "-", name, LOGS / f"{name}.log")
    print(f"The pods' logs and events are in {LOGS}")


if __name__ == "__main__":
    main()
