"""Tests scripts/ci/publish with stubs of docker, helm and gh that only record their arguments."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

PUBLISH = Path(__file__).resolve().parents[2] / "scripts/ci/publish"
IMAGE = "ghcr.io/owner/cache:1.2.3"
STUB = """#!/bin/sh
echo "${0##*/} $*" >>calls
case $* in
  *inspect*) echo '"sha256:abc"' ;;
  "release view"*) test -e released ;;
  "release create"*) touch released ;;
esac
"""


class Publish(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.directory)
        tools = self.directory / "bin"
        tools.mkdir()
        for name in "docker", "helm", "gh":
            (tools / name).write_text(STUB)
            (tools / name).chmod(0o755)
        # The script's PATH has only this directory, so it cannot reach a real client.
        for name in "bash", "cp", "mkdir", "sha256sum", "touch":
            (tools / name).symlink_to(shutil.which(name) or name)
        for architecture in "X64", "ARM64":
            packages = self.directory / f"artifacts/packages-{architecture}"
            packages.mkdir(parents=True)
            for name in f"russet-{architecture}.deb", "russet-1.2.3.tgz":
                (packages / name).write_text(architecture)
            subprocess.run("sha256sum russet* >SHA256SUMS", shell=True, cwd=packages, check=True)

    def publish(self, architectures: str) -> str:
        """Runs all steps, and returns the calls of the stubs."""
        environment = {
            "PATH": str(self.directory / "bin"),
            "ARCHITECTURES": architectures,
            "GH_TOKEN": "unused",
            "GITHUB_ACTOR": "Owner",
            "GITHUB_OUTPUT": "outputs",
            "GITHUB_REF_NAME": "v1.2.3",
            "GITHUB_REPOSITORY": "Owner/Cache",
            "GITHUB_SERVER_URL": "https://github.example",
        }
        for step in "collect", "push", "release":
            subprocess.check_output([PUBLISH, step], cwd=self.directory, env=environment)
        return (self.directory / "calls").read_text()

    def test_both_architectures_share_the_tags_and_the_checksums(self) -> None:
        calls = self.publish("X64 ARM64")
        for image in IMAGE, f"{IMAGE}-drop-in":
            self.assertIn(f"create --tag {image} {image}-x64 {image}-arm64\n", calls)
        self.assertIn("helm push dist/russet-1.2.3.tgz oci://ghcr.io/owner/cache/charts\n", calls)
        self.assertIn("\nimage=sha256:abc\ndrop-in-image=sha256:abc\n", (self.directory / "outputs").read_text())
        checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=self.directory / "dist")
        self.assertEqual(len(checked.splitlines()) + 1, len(os.listdir(self.directory / "dist")))

    def test_a_second_run_adds_arm_to_a_release(self) -> None:
        calls = self.publish("X64")
        self.assertIn("gh release create v1.2.3", calls)
        self.assertNotIn("arm64", calls.lower())
        shutil.rmtree(self.directory / "dist")
        self.assertRegex(self.publish("X64 ARM64"), "gh release upload .*ARM64")
