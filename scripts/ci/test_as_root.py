"""Tests as-root.sh, with stand-ins for `id` and `sudo`."""

import os
import pty
import subprocess
import unittest
from pathlib import Path

SCRIPT = """
id() { echo "$USER_ID"; }
sudo() { echo "sudo $*"; }
. ./as-root.sh
as_root echo installed
"""


def run(*, answer=None, **variables):
    """Returns the exit code and the output. With an answer, the script has a terminal."""
    controller, terminal = pty.openpty()
    with open(controller, "wb", buffering=0) as keyboard, open(terminal, "rb"):
        if answer is not None:
            keyboard.write(answer.encode() + b"\n")
        stream = subprocess.DEVNULL if answer is None else terminal
        result = subprocess.run(
            ["bash", "-c", SCRIPT],
            cwd=Path(__file__).parent,
            env={"PATH": os.environ["PATH"], "USER_ID": "1000", **variables},
            stdin=stream,
            stdout=subprocess.PIPE,
            stderr=stream,
            text=True,
            timeout=60,
            check=False,
        )
    return result.returncode, result.stdout


class AsRoot(unittest.TestCase):
    def test_root_needs_no_sudo(self):
        self.assertEqual(run(USER_ID="0"), (0, "installed\n"))

    def test_ci_is_not_asked(self):
        self.assertEqual(run(CI="true"), (0, "sudo echo installed\n"))

    def test_sudo_runs_after_consent(self):
        self.assertEqual(run(answer="y"), (0, "sudo echo installed\n"))

    def test_sudo_does_not_run_without_consent(self):
        for answer in "", "n", None:
            with self.subTest(answer=answer):
                self.assertEqual(run(answer=answer), (1, ""))
