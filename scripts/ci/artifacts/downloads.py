"""The addresses under which the Release workflow publishes a tag, as text for the manual's site."""

import os
import re
from dataclasses import dataclass

from .wheel import python_version

# On the site of a tag, the text between these comments is replaced.
PLACEHOLDER = re.compile(r"<!-- (chart|downloads|release) -->\n.*?<!-- end -->\n", re.DOTALL)


@dataclass(frozen=True)
class Release:
    server: str
    repository: str
    tag: str

    @staticmethod
    def from_environment() -> "Release | None":
        """Reads the variables of GitHub Actions. Returns None unless the workflow runs for a tag."""
        if os.environ.get("GITHUB_REF_TYPE") != "tag":
            return None
        return Release(os.environ["GITHUB_SERVER_URL"], os.environ["GITHUB_REPOSITORY"], os.environ["GITHUB_REF_NAME"])

    @property
    def version(self) -> str:
        return self.tag.removeprefix("v")

    @property
    def url(self) -> str:
        return f"{self.server}/{self.repository}"

    @property
    def image(self) -> str:
        return f"ghcr.io/{self.repository.lower()}"

    @property
    def chart(self) -> str:
        return f"oci://{self.image}/charts/russet --version {self.version}"

    def fill(self, page: str) -> str:
        texts = {"chart": self.chart_note(), "downloads": self.downloads(), "release": self.summary()}
        page = page.replace("--repo OWNER/REPO", f"--repo {self.repository}")
        return PLACEHOLDER.sub(lambda placeholder: texts[placeholder[1]], page)

    def chart_note(self) -> str:
        return (
            "The examples use the chart of a checkout, with [an image of your own](../start/docker.md)."
            f" To use the published chart, replace `deploy/helm/russet` with `{self.chart}`, and omit"
            " `image.repository`.\n"
        )

    def summary(self) -> str:
        return (
            f"[Download Russet {self.version}](docs/start/install.md) as a package or an image."
            f" The following commands build it from [its source]({self.url}) instead.\n"
        )

    def downloads(self) -> str:
        version = self.version
        image = self.image
        wheel = f"russet-{python_version(version)}-py3-none-manylinux_2_34_x86_64.whl"
        files = {
            "Debian, Ubuntu": f"russet_{version}_amd64.deb",
            "RPM": f"russet-{version}-1.x86_64.rpm",
            "tarball": f"russet-{version}-x86_64-linux.tar.gz",
            "Python, [for tests](../applications/testing.md)": wheel,
            "checksums": "SHA256SUMS",
        }
        lines = [
            f"To run Russet {version} with Docker, or as a cluster on Kubernetes:",
            "",
            "```sh",
            "export RUSSET_REQUIREPASS=$(openssl rand -hex 32)    # the server's password",
            f"docker run -e RUSSET_REQUIREPASS -p 127.0.0.1:6379:6379 {image}:{version}",
            f"helm install russet {self.chart}",
            "```",
            "",
            "The [chart](../operations/kubernetes.md) generates a password.",
            f"The [drop-in image](docker.md) is `{image}:{version}-drop-in`.",
            "",
            "| download for x86-64 | file |",
            "|---|---|",
            *(f"| {kind} | [{file}]({self.url}/releases/download/{self.tag}/{file}) |" for kind, file in files.items()),
            "",
            # A release may lack the files for Arm, so they get no links of their own.
            f"The [release's page]({self.url}/releases/tag/{self.tag}) lists all files, including any for Arm.",
        ]
        return "\n".join(lines) + "\n"
