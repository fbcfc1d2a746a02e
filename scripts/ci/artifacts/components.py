"""Lists the code in the `russet` program, with its license texts. The notices and the SBOM share this list.

Cargo's metadata omits the C libraries inside crates, and shows jemalloc and Lua as mere build dependencies.
This module uses only the standard library, because `scripts/package` and the Dockerfile install nothing for it.
"""

from __future__ import annotations

import html
import json
import re
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[3]
LICENSE_FILE = re.compile(r"(UN)?LICEN[CS]E|COPYING|COPYRIGHT|NOTICE", re.IGNORECASE)
# The crates with a `links` key whose C code `c_libraries` covers.
NATIVE_CRATES = {"aws-lc-rs", "aws-lc-sys", "mlua-sys", "zstd-sys"}
# These crates ship no license file. Another crate of the same repository does.
LICENSED_WITH = {"mlua-sys": "mlua"}

# An entry of `cargo metadata`.
Package = dict[str, Any]


@dataclass
class Component:
    name: str
    version: str
    license: str
    url: str
    texts: list[str]
    purl_type: str = "generic"
    # The name of the component that brings this one in, unless Cargo.lock records that.
    parent: str | None = None
    # The vendor and product by which vulnerability databases know a C library.
    cpe_product: str | None = None
    is_third_party: bool = True


def list_components() -> list[Component]:
    host = run("rustc", "--print", "host-tuple")
    metadata = run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}")
    packages = json.loads(metadata)["packages"]
    by_name = {package["name"]: package for package in packages}
    tree = run("cargo", "tree", "--locked", "--package=russet", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    crates = [crate(package, by_name) for package in packages if (package["name"], package["version"]) in linked]
    return [*c_libraries(by_name), uplot(), *standard_library(), *crates]


def crate(package: Package, by_name: dict[str, Package]) -> Component:
    name = package["name"]
    version = package["version"]
    expression = package["license"].replace("/", " OR ")
    if package["source"] is None:
        return Component(name, version, expression, "", [], "cargo", is_third_party=False)
    if package["links"] and name not in NATIVE_CRATES:
        raise SystemExit(f"The crate {name} links a native library; describe that library in {__file__}.")
    licensor = by_name[LICENSED_WITH[name]] if name in LICENSED_WITH else package
    texts = license_texts(directory_of(licensor))
    return Component(name, version, expression, f"https://crates.io/crates/{name}", texts, "cargo")


def c_libraries(by_name: dict[str, Package]) -> list[Component]:
    jemalloc = by_name["tikv-jemalloc-sys"]
    [lua] = directory_of(by_name["lua-src"]).glob("lua-5.1.*")
    zstd = directory_of(by_name["zstd-sys"]) / "zstd"
    aws_lc = directory_of(by_name["aws-lc-sys"]) / "aws-lc"
    return [
        Component(
            name="jemalloc",
            version=extract(r"\+([\d.]+)", jemalloc["version"]),
            license="BSD-2-Clause",
            url="https://jemalloc.net",
            texts=license_texts(directory_of(jemalloc) / "jemalloc"),
            parent="russet-native",
        ),
        # Russet implements the libraries cjson, cmsgpack, struct and bit itself.
        Component(
            name="lua",
            version=lua.name.removeprefix("lua-"),
            license="MIT",
            url="https://www.lua.org",
            texts=[copyright_comment(lua / "lua.h")],
            parent="russet-native",
            cpe_product="lua:lua",
        ),
        Component(
            name="zstd",
            version=extract(r"\+zstd\.([\d.]+)", by_name["zstd-sys"]["version"]),
            license="BSD-3-Clause AND MIT",
            url="https://github.com/facebook/zstd",
            texts=[*license_texts(zstd), copyright_comment(zstd / "lib/dictBuilder/divsufsort.c")],
            parent="zstd-sys",
            cpe_product="facebook:zstandard",
        ),
        Component(
            name="aws-lc",
            version=extract(r'AWSLC_VERSION_NUMBER_STRING "(.+?)"', read(aws_lc / "include/openssl/base.h")),
            license=by_name["aws-lc-sys"]["license"],
            url="https://github.com/aws/aws-lc",
            texts=license_texts(aws_lc),
            parent="aws-lc-sys",
        ),
    ]


def uplot() -> Component:
    vendor = REPOSITORY / "crates/admin/console/app/vendor"
    version = extract(r"\(v([\d.]+)\)", read(vendor / "uPlot.iife.min.js"))
    texts = [read(vendor / "uPlot.LICENSE")]
    return Component("uplot", version, "MIT", "https://github.com/leeoniya/uPlot", texts, "npm", "russet-admin")


def standard_library() -> list[Component]:
    """Describes `std` and the crates inside it, from the notices that rustup installs with the compiler."""
    documents = Path(run("rustc", "--print", "sysroot")) / "share/doc/rust"
    notices = read(documents / "COPYRIGHT-library.html")
    texts = [plain_text(extract(r'(<h2 id="in-tree-files">.*?)<h2', notices))]
    for name in "MIT", "Apache-2.0", "LLVM-exception", "BSD-2-Clause", "Unicode-3.0":
        texts.append(read(documents / f"licenses/{name}.txt"))
    version = run("rustc", "--version").split()[1]
    expression = "(MIT OR Apache-2.0) AND Unicode-3.0"
    found = [Component("rust-std", version, expression, "https://www.rust-lang.org", texts, parent="russet")]

    # The library's notices omit most crates that print backtraces. The compiler's have them, in some version.
    notices += read(documents / "COPYRIGHT.html")
    for name, version in standard_crates():
        heading = f" {name}-{version}</h3>"
        pattern = re.escape(heading) if heading in notices else rf" {name}-[\d.]+</h3>"
        section = extract(pattern + "(.*?)(?:<h3>|</body>)", notices)
        expression = extract(r"<b>License:</b> (.*?)</p>", section).replace("/", " OR ")
        texts = [html.unescape(text) for text in re.findall(r"<pre>(.*?)</pre>", section, re.DOTALL)]
        url = f"https://crates.io/crates/{name}"
        found.append(Component(name, version, expression, url, texts, "cargo", "rust-std"))
    return found


def standard_crates() -> list[tuple[str, str]]:
    """Returns the names and versions of the standard library's dependencies, from the paths in its compiled files."""
    paths = []
    for library in Path(run("rustc", "--print", "target-libdir")).glob("*.rmeta"):
        paths += re.findall(rb"/cargo/registry/\w+/([\w-]+)-(\d+\.\d+\.\d+)/src/", library.read_bytes())
    crates = {(name.decode(), version.decode()) for name, version in paths}
    # Only the test harness and procedural macros use these.
    return sorted((name, version) for name, version in crates if name not in {"getopts", "rustc-literal-escaper"})


def license_texts(directory: Path) -> list[str]:
    paths = [path for path in directory.rglob("*") if LICENSE_FILE.match(path.name) and path.is_file()]
    # zstd offers the GPL as an alternative, and Russet uses it under the BSD license.
    texts = [read(path) for path in sorted(paths) if not path.match("zstd/COPYING")]
    if not texts:
        raise SystemExit(f"{directory} has no license file; see LICENSED_WITH in {__file__}.")
    return texts


def copyright_comment(source: Path) -> str:
    comment = extract(r"(\* Copyright \([Cc]\).*?)\*+/", read(source))
    return re.sub(r"^ ?\* ?", "", comment, flags=re.MULTILINE)


def plain_text(markup: str) -> str:
    lines = html.unescape(re.sub(r"<[^>]+>", "", markup)).splitlines()
    return "\n".join(line.strip() for line in lines if line.strip())


def extract(pattern: str, text: str) -> str:
    match = re.search(pattern, text, re.DOTALL)
    if match is None:
        raise SystemExit(f"A dependency no longer contains {pattern!r}; update {__file__}.")
    return match[1]


def directory_of(package: Package) -> Path:
    return Path(package["manifest_path"]).parent


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=REPOSITORY, encoding="utf-8").strip()
