"""Tests scripts/release on the program that RUSSET_TEST_PROGRAM names. It needs Debian 12, Helm and rpm."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from test_site import installation_page

REPOSITORY = Path(__file__).resolve().parents[2]
RELEASE = REPOSITORY / "scripts/release"
PROGRAM = Path(os.environ["RUSSET_TEST_PROGRAM"]).resolve()
VERSION = re.findall(r'^version = "(.*)"', (REPOSITORY / "Cargo.toml").read_text(), re.MULTILINE)[0]


def run(*command: str | Path, cwd: Path | None = None) -> str:
    return subprocess.check_output(command, cwd=cwd, encoding="utf-8")


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_cluster_port() -> int:
    """Returns the first port of a local cluster. Its consoles and its bus have ports of their own."""
    offsets = [base + node for base in (0, 1000, 10000) for node in range(6)]
    return next(first for first in range(9100, 9900, 6) if all(is_free(first + offset) for offset in offsets))


class Artifacts(unittest.TestCase):
    directory: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.directory = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.directory)
        options = ["--image", "registry.example/Owner/Cache", "--tag", f"v{VERSION}"]
        run("env", "DPKG_DEB_COMPRESSOR_TYPE=none", RELEASE, "--program", PROGRAM, *options, cls.directory)

    def file(self, suffix: str) -> Path:
        [path] = self.directory.glob(f"*{suffix}")
        return path

    def test_the_checksums_cover_every_file(self) -> None:
        lines = run("sha256sum", "--check", "SHA256SUMS", cwd=self.directory).splitlines()
        self.assertCountEqual([line.split(":")[0] for line in lines] + ["SHA256SUMS"], os.listdir(self.directory))

    def test_every_package_has_the_licenses_and_the_backup_units(self) -> None:
        names = ["LICENSE-APACHE", "LICENSE-MIT", "THIRD-PARTY-NOTICES", "russet-bucket", "russet-scheduled-backup"]
        names += ["russet-backup.service", "russet-backup-upload.service", "russet-backup.timer", "check-services"]
        for suffix, command in {".tar.gz": "tar -tf", ".deb": "dpkg-deb -c", ".rpm": "rpm -qlp"}.items():
            listing = run(*command.split(), self.file(suffix))
            for name in names:
                self.assertIn(f"/{name}\n", listing, suffix)

    def test_the_site_links_to_files_of_the_release(self) -> None:
        linked = re.findall(r"/releases/download/[^/]+/(.+?)\)", installation_page("tag", f"v{VERSION}"))
        built = [name.replace("aarch64", "x86_64").replace("arm64", "amd64") for name in os.listdir(self.directory)]
        self.assertCountEqual(linked, [name for name in built if not name.endswith((".tgz", ".cdx.json"))])

    def test_the_manuals_recipes_pass_with_the_wheel(self) -> None:
        project = Path(self.enterContext(tempfile.TemporaryDirectory()))
        programs = project / "venv/bin"
        run(sys.executable, "-m", "venv", project / "venv")
        install = [str(programs / "pip"), "install", "--quiet", "--disable-pip-version-check"]
        run(*install, "pytest-redis==5.0.1")
        before = set(os.listdir(programs))
        run(*install, "--no-index", self.file(".whl"))
        self.assertEqual(set(os.listdir(programs)) - before, {"russet"})
        self.assertEqual(len(list(project.glob("venv/lib/*/*/russet-*/licenses/THIRD-PARTY-NOTICES"))), 1)

        page = (
            (REPOSITORY / "docs/applications/testing.md")
            .read_text()
            .replace("PORT = 7000", f"PORT = {free_cluster_port()}")
        )
        for name, source in re.findall(r"```python\n# (\S+)\n(.*?)```", page, re.DOTALL):
            (project / name).write_text(source)
        command = [str(programs / "pytest"), "--basetemp", str(project / "tmp")]
        result = subprocess.run(command, cwd=project, capture_output=True, text=True)
        self.assertEqual(result.returncode, 0, result.stdout)
        self.assertIn(" 2 passed", result.stdout)

        run(*install, "--no-index", "--target", project / "with space", self.file(".whl"))
        self.assertRegex(run(project / "with space/russet/bin/redis-server", "--version"), "^Redis server v=")

    def test_the_manuals_command_unpacks_the_tarball_through_links_to_directories(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (root / "disk").mkdir()
        (root / "etc").mkdir()
        (root / "etc/russet").symlink_to("../disk")
        [options] = re.findall(
            r"^tar -C / (.+) russet-", (REPOSITORY / "docs/start/install.md").read_text(), re.MULTILINE
        )
        run("tar", "-C", root, *options.split(), self.file(".tar.gz"))
        self.assertCountEqual(os.listdir(root / "disk"), ["russet.conf", "sentinel.conf"])

    def test_the_copyright_file_refers_to_debians_common_licenses(self) -> None:
        text = run("tar", "-xOf", self.file(".tar.gz"), "--wildcards", "*/copyright")
        paths = re.findall(r"/usr/share/common-licenses/(\S*\w)", text)
        self.assertEqual(paths, ["Apache-2.0", "GPL-2"])

    def test_the_rpm_protects_the_configuration(self) -> None:
        query = "[%{FILENAMES} %{FILEMODES:perms} %{FILEUSERNAME} %{FILEFLAGS:fflags}\n]"
        files = run("rpm", "-qp", "--queryformat", query, self.file(".rpm"))
        self.assertIn("/etc/russet/russet.conf -rw-r----- russet cn\n", files)

    def test_the_debian_package_keeps_needrestart_from_restarting_instances(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory())) / "package"
        run("dpkg-deb", "--raw-extract", self.file(".deb"), root)
        path = "etc/needrestart/conf.d/russet.conf"
        self.assertIn(f"/{path}\n", (root / "DEBIAN/conffiles").read_text())
        # The file is Perl, and maps the patterns of units to whether needrestart may restart them.
        script = 'do $ARGV[0]; print $nrconf{override_rc}{"(?^:^russet@)"}'
        self.assertEqual(run("perl", "-e", script, root / path), "0")

    def test_the_chart_names_the_published_image(self) -> None:
        images = re.findall(r'image: "(.*)"', run("helm", "template", self.file(".tgz")))
        self.assertEqual(set(images), {f"registry.example/owner/cache:{VERSION}"})

    def test_the_sbom_lists_only_what_is_linked_or_embedded(self) -> None:
        sbom = json.loads(self.file(".cdx.json").read_text())
        self.assertEqual(sbom["metadata"]["component"]["version"], VERSION)
        names = {component["name"] for component in sbom["components"]}
        expected = {"jemalloc", "lua", "zstd", "aws-lc", "uplot", "rust-std", "adler2", "rustls"}
        self.assertEqual(expected - names, set())
        self.assertEqual(names & {"cc", "rcgen", "syn", "windows-sys"}, set())
        required = {reference for edge in sbom["dependencies"] for reference in edge["dependsOn"]}
        self.assertEqual(required, {component["bom-ref"] for component in sbom["components"]})

    def test_the_notices_have_a_license_text_for_every_component(self) -> None:
        notices = run("tar", "-xOf", self.file(".tar.gz"), "--wildcards", "*/THIRD-PARTY-NOTICES")
        listed = re.findall(r"(\S+) (\S+)\n  Source: .+\n  License: .+\n  Texts: \d", notices)
        for component in json.loads(self.file(".cdx.json").read_text())["components"]:
            if not component["name"].startswith("russet"):
                self.assertIn((component["name"], component["version"]), listed)
        holders = "Jason Evans", "PUC-Rio", "Meta Platforms", "Yuta Mori", "Amazon.com", "Brian Smith", "Leon Sorokin"
        self.assertEqual([holder for holder in holders if holder not in notices], [])


class Failures(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.directory)
        self.out = self.directory / "out"
        self.environment = dict(os.environ, PATH=f"{self.directory}:{os.environ['PATH']}")

    def check_refused(self, message: str, program: Path, *options: str) -> None:
        command = [str(RELEASE), "--program", str(program), *options, str(self.out)]
        result = subprocess.run(command, env=self.environment, capture_output=True, text=True)
        self.assertEqual(result.returncode, 1, result.stderr)
        self.assertRegex(result.stderr, message)
        self.assertEqual(list(self.out.glob("russet*")), [])

    def compile(self, source: str) -> Path:
        (self.directory / "main.c").write_text(source)
        run("cc", "main.c", "-lm", cwd=self.directory)
        return self.directory / "a.out"

    def test_a_program_that_needs_a_newer_glibc_is_refused(self) -> None:
        program = self.compile("#include <math.h>\nint main(int count, char **words) { return hypot(count, 2); }")
        self.check_refused(r"hypot\n.* needs glibc 2\.35", program)

    def test_another_program_is_refused(self) -> None:
        self.check_refused("is not Russet", self.compile("int main(void) { return 0; }"))

    def test_a_tag_of_another_version_is_refused(self) -> None:
        self.check_refused("The tag is v0.0.1", PROGRAM, "--tag", "v0.0.1")

    def test_an_image_with_a_tag_is_refused(self) -> None:
        self.check_refused("without a tag", PROGRAM, "--image", "russet:latest")

    def test_a_directory_with_files_is_refused(self) -> None:
        self.out.mkdir()
        (self.out / "stale").touch()
        self.check_refused("not an empty directory", PROGRAM)

    def test_without_python_packages_are_built_but_not_released(self) -> None:
        (self.directory / "python3").symlink_to("/bin/false")
        self.environment["DPKG_DEB_COMPRESSOR_TYPE"] = "none"
        self.check_refused("Do not distribute.*\nA release needs the third-party notices", PROGRAM)
