"""Realistic cache values: Debian's package index, as the JSON pages that a package browser would cache."""

import bisect
import itertools
import json
import re
import subprocess
from collections.abc import Iterator

from . import BenchError

PAGE_BYTES = 10_000
# The index of a release has about 60,000 packages. Far fewer means that apt lacks the main list.
PACKAGES_MIN = 5000


class PackageIndex:
    """Any number of pages. Each lists the consecutive packages that fit in `PAGE_BYTES`, so pages overlap."""

    def __init__(self) -> None:
        records = [json.dumps(package, separators=(",", ":")).encode() + b"," for package in read_packages()]
        # The few large records would leave pages half empty.
        records = [record for record in records if len(record) <= PAGE_BYTES // 4]
        if len(records) < PACKAGES_MIN:
            raise BenchError("Debian's package index is missing: run `apt-get update` on Debian or Ubuntu")
        self._records = b"".join(records)
        self._offsets = [0, *itertools.accumulate(map(len, records))]
        self._start_count = bisect.bisect(self._offsets, len(self._records) - PAGE_BYTES)

    def page(self, number: int) -> bytes:
        start = self._offsets[number * 7919 % self._start_count]
        end = self._offsets[bisect.bisect(self._offsets, start + PAGE_BYTES) - 1]
        return b'{"page":%d,"packages":[%s]}' % (number, self._records[start : end - 1])


def read_packages() -> Iterator[dict[str, str]]:
    for stanza in _read_index().split("\n\n"):
        if stanza.strip():
            yield dict(re.findall(r"(?m)^([^\s:]+): ?(.*(?:\n .*)*)", stanza))


def _read_index() -> str:
    try:
        return subprocess.check_output(["apt-cache", "dumpavail"], encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return ""
