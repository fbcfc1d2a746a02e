"""Builds container images, and serves them to the nodes when it is run as a program."""

import hashlib
import json
import shutil
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from testbed import GATEWAY, HERE, RUN, run

PORT = 5000
IMAGES = RUN / "images"
REPOSITORY_NAME = "registry.test/russet"


def build_pause_image() -> None:
    IMAGES.mkdir()
    run(HERE / "build-container-image", IMAGES / "pause")


def build_rclone_image() -> str:
    """Returns the image's full name."""
    if not (IMAGES / "rclone").exists():
        run(HERE / "build-container-image", IMAGES / "rclone", "--rclone")
    return f"{REPOSITORY_NAME}:rclone"


def build_image(sources: Path, program: Path) -> str:
    """Returns the image's tag."""
    tag = "build-" + hashlib.sha256(program.read_bytes() + (sources / "Dockerfile").read_bytes()).hexdigest()[:12]
    if not (IMAGES / tag).exists():
        run(HERE / "build-container-image", IMAGES / tag, sources, program)
    return tag


def find(kind: str, reference: str) -> Path | None:
    """Finds a manifest by its tag or digest, or a blob by its digest."""
    digest = reference.removeprefix("sha256:")
    for image in IMAGES.iterdir():
        path = image / ("manifest.json" if kind == "manifests" else digest)
        if path.is_file() and (kind == "blobs" or digest in (image.name, sha256(path))):
            return path
    return None


def sha256(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


class Handler(BaseHTTPRequestHandler):
    """The requests of the OCI distribution API that a pull needs."""

    def do_HEAD(self) -> None:
        self.send_headers()

    def do_GET(self) -> None:
        if path := self.send_headers():
            with path.open("rb") as file:
                shutil.copyfileobj(file, self.wfile)

    def send_headers(self) -> Path | None:
        *_, kind, reference = self.path.partition("?")[0].split("/")
        path = find(kind, reference)
        if not path:
            self.send_error(404)
            return None
        self.send_response(200)
        self.send_header("Content-Length", str(path.stat().st_size))
        if kind == "manifests":
            self.send_header("Content-Type", json.loads(path.read_text())["mediaType"])
            self.send_header("Docker-Content-Digest", f"sha256:{sha256(path)}")
        self.end_headers()
        return path


if __name__ == "__main__":
    ThreadingHTTPServer((GATEWAY, PORT), Handler).serve_forever()
