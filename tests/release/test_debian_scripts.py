"""Runs the Debian package's scripts in a private directory, with the real policy tools and stubs of the others."""

import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

SCRIPTS = Path(__file__).resolve().parents[2] / "deploy/packaging"


class MaintainerScripts(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        for directory in "etc/russet", "run/systemd/system", "usr/sbin", "var/lib/dpkg":
            (self.root / directory).mkdir(parents=True)
        for name in "russet.conf", "sentinel.conf":
            (self.root / "etc/russet" / name).touch()
        for name in "chmod", "chown", "groupadd", "install", "systemctl", "useradd":
            self.add_program(name, f'echo "{name} $*"')
        # tests/system/package.rs tests this script.
        self.add_program("check-services", "echo russet.service")

    def add_program(self, name: str, body: str) -> None:
        path = self.root / "usr/sbin" / name
        path.write_text(f"#!/bin/sh\n{body}\n")
        path.chmod(0o755)

    def run_script(self, name: str, *arguments: str) -> str:
        """Returns the calls of the stubs."""
        script = re.sub(r" (?=/(etc|run|var)/)", f" {self.root}", (SCRIPTS / name).read_text())
        script = script.replace("/usr/lib/russet/", "")
        environment = {
            "PATH": f"{self.root}/usr/sbin:{os.environ['PATH']}",
            "DPKG_ROOT": str(self.root),
            "DPKG_ADMINDIR": f"{self.root}/var/lib/dpkg",
        }
        command = ["sh", "-c", script, name, *arguments]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=True).stdout

    def test_services_restart_and_stop_only_if_the_policy_allows_it(self) -> None:
        self.assertIn("try-restart russet.service", self.run_script("postinst", "configure", "0.1.0"))
        self.assertIn("stop russet@*.service", self.run_script("prerm", "remove"))
        self.add_program("policy-rc.d", "exit 101")
        calls = self.run_script("postinst", "configure", "0.1.0") + self.run_script("prerm", "remove")
        self.assertNotRegex(calls, "restart|stop|--now")

    def test_a_path_that_root_cannot_change_does_not_fail_the_installation(self) -> None:
        for name in "chmod", "chown":
            with self.subTest(failing=name):
                self.add_program(name, "exit 1")
                self.assertIn("try-restart russet.service", self.run_script("postinst", "configure", "0.1.0"))

    def test_an_unreachable_systemd_does_not_fail_the_installation(self) -> None:
        self.add_program("systemctl", "exit 1")
        self.assertIn("Start the server", self.run_script("postinst", "configure", ""))

    def test_an_overridden_path_keeps_its_owner_and_mode(self) -> None:
        overridden = [f"{self.root}/{path}\n" for path in ("etc/russet", "etc/russet/russet.conf")]
        (self.root / "var/lib/dpkg/statoverride").write_text("".join(f"root root 755 {path}" for path in overridden))
        calls = self.run_script("postinst", "configure", "0.1.0")
        self.assertEqual([path for path in overridden if path in calls], [])
        self.assertIn(f"chmod 640 {self.root}/etc/russet/sentinel.conf\n", calls)

    def test_a_new_data_directory_gets_its_override(self) -> None:
        data = self.root / "var/lib/russet"
        (self.root / "var/lib/dpkg/statoverride").write_text(f"#54321 root 770 {data}\n")
        calls = self.run_script("postinst", "configure", "").splitlines()
        self.assertTrue(data.is_dir())
        changes = [call for call in calls if call.endswith(str(data))]
        self.assertEqual(changes, [f"chown 54321:root {data}", f"chmod 770 {data}"])
