"""The Debian package and its systemd units, used as docs/start/install.md describes."""

import re
import unittest
from pathlib import Path

from machine import call, field, purge_package, run, unit_property, wait_for, wait_for_field
from russet_bench.client import ReplyError

SERVERS = {"russet": 6379, "russet@second": 6380}
SENTINEL_PORT = 26379
RELAY_PORT = 6390
PORTS = {**SERVERS, "russet-sentinel": SENTINEL_PORT}
UNITS = " ".join(PORTS)
LATE_ADDRESS = "192.0.2.1"


class Units(unittest.TestCase):
    def setUp(self) -> None:
        self.addCleanup(purge_package)
        run("apt-get install -y ./russet.deb")
        self.assertEqual(unit_property("russet", "ActiveState"), "inactive")
        run("printf 'port 6380\\nappendonly yes\\n' >/etc/russet/second.conf; chown russet /etc/russet/second.conf")
        run(f"systemctl enable --now {UNITS}")
        for port in SERVERS.values():
            call(port, "SET", "key", "value")
            call(port, "CONFIG", "SET", "maxmemory", 100_000_000)
            call(port, "CONFIG", "REWRITE")
        call(SENTINEL_PORT, "SENTINEL", "MONITOR", "mymaster", "127.0.0.1", 6379, 1)

    def test_units_run_in_their_sandbox_and_restart(self) -> None:
        self.assertEqual(run("systemd-analyze verify --man=no /usr/lib/systemd/system/russet*"), "")
        for unit, pid in process_ids().items():
            self.assertEqual(Path(f"/proc/{pid}").owner(), "russet")
            self.assertRegex(Path(f"/proc/{pid}/status").read_text(), r"NoNewPrivs:\t1\nSeccomp:\t2")
            self.assertIn(" / ext4 ro,", Path(f"/proc/{pid}/mounts").read_text())
            run(f"systemctl stop {unit}")
            self.assertEqual(unit_property(unit, "Result"), "success")
        run(f"systemctl start {UNITS}")
        self.assert_state_is_kept()

        killed = process_ids()
        run(f"systemctl kill --signal KILL {UNITS}")
        wait_for("the restarts", lambda: not killed.items() & process_ids().items())
        for port in SERVERS.values():
            wait_for_field(port, "loading", 0)
        self.assert_state_is_kept()

    def test_a_replica_starts_while_its_master_is_down(self) -> None:
        run("systemctl stop russet; echo 'replicaof 127.0.0.1 6379' >>/etc/russet/second.conf")
        run("timeout 60 systemctl restart russet@second; systemctl start russet")
        wait_for_field(6380, "master_link_status", "up")

    def test_an_upgrade_restarts_all_but_the_instances(self) -> None:
        before = process_ids()
        run("apt-get install -y -o Dpkg::Options::=--force-confold ./upgrade.deb")
        self.assertEqual([unit for unit, pid in process_ids().items() if pid == before[unit]], ["russet@second"])
        run("systemctl restart russet@second")
        self.assert_state_is_kept()

    def test_an_upgrade_leaves_a_server_running_that_could_not_start_again(self) -> None:
        before = process_ids()
        run("echo 'cluster-enabled yes' >>/etc/russet/russet.conf")
        output = run("apt-get install -y -o Dpkg::Options::=--force-confold ./upgrade.deb 2>&1")
        self.assertIn("russet.service keeps running", output)
        self.assertEqual([unit for unit, pid in process_ids().items() if pid != before[unit]], ["russet-sentinel"])

    def test_removal_stops_the_units_and_keeps_the_data(self) -> None:
        self.assertEqual(unit_property("russet-backup.timer", "UnitFileState"), "disabled")
        run("systemctl enable --now russet-backup.timer")
        run("apt-get remove -y russet")
        for unit in *PORTS, "russet-backup.timer":
            self.assertEqual(unit_property(unit, "ActiveState"), "inactive")
            self.assertEqual(unit_property(unit, "LoadState"), "not-found")
        self.assertEqual(run("find /etc/systemd -name 'russet*'"), "")
        run(f"apt-get install -y ./russet.deb; systemctl start {UNITS}")
        self.assert_state_is_kept()

    def test_the_relay_serves_the_master_through_an_upgrade_until_its_removal(self) -> None:
        self.assertEqual(unit_property("russet-relay", "UnitFileState"), "disabled")
        settings = Path("/etc/russet/relay.env")
        self.addCleanup(settings.unlink, missing_ok=True)
        settings.write_text(f"SENTINELS=127.0.0.1:{SENTINEL_PORT}\nLISTEN=127.0.0.1:{RELAY_PORT}\n")
        run("systemctl enable --now russet-relay")
        wait_for_field(RELAY_PORT, "tcp_port", 6379)

        before = unit_property("russet-relay", "MainPID")
        run("apt-get install -y -o Dpkg::Options::=--force-confold ./upgrade.deb")
        self.assertNotEqual(unit_property("russet-relay", "MainPID"), before)
        wait_for_field(RELAY_PORT, "tcp_port", 6379)
        run("apt-get remove -y russet")
        self.assertEqual(unit_property("russet-relay", "ActiveState"), "inactive")
        self.assertEqual(run("find /etc/systemd -name 'russet*'"), "")

    def test_a_backup_of_the_timer_can_be_restored(self) -> None:
        overrides = Path("/run/systemd/system/russet-backup.timer.d")
        backups = Path("/var/lib/russet-backups")
        self.addCleanup(run, f"rm -rf {overrides} {backups}")
        overrides.mkdir()
        (overrides / "now.conf").write_text(
            "[Timer]\nOnCalendar=\nOnActiveSec=1\nRandomizedDelaySec=0\nAccuracySec=1\n"
        )
        run("systemctl daemon-reload; systemctl start russet-backup.timer")
        wait_for("the backup", lambda: any(backups.glob("*/manifest.json")))
        wait_for("the unit's success", lambda: unit_property("russet-backup", "ActiveState") == "inactive")
        call(6379, "FLUSHALL")
        run(f"russet cluster restore 127.0.0.1:6379 {backups}/backup-* --yes")
        self.assert_state_is_kept()

    def test_another_data_directory_needs_the_manuals_override(self) -> None:
        self.addCleanup(run, "systemctl stop russet; rm -rf /srv/russet")
        run("install -d -o russet /srv/russet; echo 'dir /srv/russet' >>/etc/russet/russet.conf")
        run("systemctl restart russet")
        self.assertRaises(ReplyError, call, 6379, "SAVE")
        # With save points, the server would refuse to shut down.
        call(6379, "CONFIG", "SET", "save", "")

        self.override_unit("Data on another disk")
        run("systemctl restart russet")
        call(6379, "SAVE")
        self.assertTrue(Path("/srv/russet/dump.rdb").exists())

    def test_the_manuals_override_waits_for_a_late_address(self) -> None:
        self.override_unit("An address that appears late")
        run(f"systemctl stop russet; echo 'bind 127.0.0.1 {LATE_ADDRESS}' >>/etc/russet/russet.conf")
        run("systemctl start --no-block russet")
        default_limit = int(unit_property("russet", "StartLimitBurst"))
        wait_for("repeated starts", lambda: int(unit_property("russet", "NRestarts")) > default_limit)

        # The guest has no `ip`. This setting lets `bind` succeed, as a new address would.
        nonlocal_bind = Path("/proc/sys/net/ipv4/ip_nonlocal_bind")
        self.addCleanup(nonlocal_bind.write_text, "0")
        nonlocal_bind.write_text("1")
        wait_for_field(6379, "loading", 0)
        self.assert_state_is_kept()

    def override_unit(self, heading: str) -> None:
        """Applies the first example under a heading of docs/start/install.md to the unit `russet`."""
        section = Path("docs/start/install.md").read_text().split(f"# {heading}\n")[1]
        examples = re.findall(r"```ini\n(.*?)```", section, re.DOTALL)
        self.addCleanup(run, "systemctl revert russet")
        overrides = Path("/etc/systemd/system/russet.service.d")
        overrides.mkdir()
        (overrides / "override.conf").write_text(examples[0])
        run("systemctl daemon-reload")

    def assert_state_is_kept(self) -> None:
        for port in SERVERS.values():
            self.assertEqual(call(port, "GET", "key"), b"value")
            self.assertEqual(field(port, "maxmemory"), "100000000")
        self.assertIn("name=mymaster", field(SENTINEL_PORT, "master0"))


def process_ids() -> dict[str, str]:
    return {unit: field(port, "process_id") for unit, port in PORTS.items()}
