"""Benchmarks of whole servers: Russet, Redis and Valkey. `scripts/bench` is the entry point.

Each module in `commands` is one benchmark. All of them share `client` (RESP), `launcher` (processes) and `report`
(statistics and Markdown), which records its figures through `results`.
"""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class BenchError(Exception):
    """A failure that is reported to the user without a traceback."""
