"""Tests the sources that scripts/build-site passes to mdBook."""

import re
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]


def installation_page(ref_type: str, ref_name: str) -> str:
    return page("docs/start/install.md", ref_type, ref_name)


def page(path: str, ref_type: str, ref_name: str) -> str:
    environment = {
        "PYTHONPATH": str(REPOSITORY / "scripts/ci"),
        "GITHUB_REF_TYPE": ref_type,
        "GITHUB_REF_NAME": ref_name,
        "GITHUB_REPOSITORY": "Owner/Cache",
        "GITHUB_SERVER_URL": "https://github.example",
    }
    with tempfile.TemporaryDirectory() as directory:
        subprocess.run([sys.executable, "-m", "artifacts.book", directory], env=environment, check=True)
        return Path(directory, path).read_text(encoding="utf-8")


class Site(unittest.TestCase):
    def test_the_installation_page_of_a_tag_starts_with_its_image_and_downloads(self) -> None:
        first_section = installation_page("tag", "v1.2.3-rc.1").split("\n## ")[1]
        self.assertIn(" ghcr.io/owner/cache:1.2.3-rc.1\n", first_section)
        downloads = "https://github.example/Owner/Cache/releases/download/v1.2.3-rc.1"
        self.assertIn(f"({downloads}/russet-1.2.3rc1-py3-none-manylinux_2_34_x86_64.whl)", first_section)

    def test_the_charts_page_of_a_tag_names_the_published_chart(self) -> None:
        text = page("docs/operations/kubernetes.md", "tag", "v1.2.3")
        self.assertIn("oci://ghcr.io/owner/cache/charts/russet --version 1.2.3", text)

    def test_the_sidebar_has_every_users_page_and_one_entry_for_the_internals(self) -> None:
        entries = re.findall(r"^- .*\((docs/.+)\)$", page("SUMMARY.md", "branch", "main"), re.MULTILINE)
        expected = {"docs/internals/index.md"}
        for directory in "start", "applications", "operations", "reference":
            expected.update(str(path.relative_to(REPOSITORY)) for path in REPOSITORY.glob(f"docs/{directory}/*.md"))
        self.assertEqual(set(entries), expected)

    def test_the_site_of_a_branch_links_to_no_download(self) -> None:
        self.assertNotIn("/releases/", installation_page("branch", "main"))
