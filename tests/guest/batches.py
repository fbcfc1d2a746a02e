"""Batches of keys whose requests are cheap to generate, because Python is slow under emulation.

A batch is one command with a number. Its keys are `{TAG}:NUMBER:INDEX`, where the tag is the number modulo
`TAG_COUNT`, so each of that many slots holds keys of all ages.
"""

import random

from russet_bench.client import Argument, encode

TAG_COUNT = 64
TEMPLATE_COUNT = 16
TTL_SECONDS = 86_400


class Batches:
    """Random strings with a TTL, whose lengths are log-normal around a median."""

    def __init__(self, median_bytes: int, key_count: int) -> None:
        self.key_count = key_count
        self._templates: list[list[bytes]] = []
        rng = random.Random(median_bytes)
        for _ in range(TEMPLATE_COUNT):
            pairs: list[Argument] = []
            for key in self.keys(0):
                size = round(median_bytes * rng.lognormvariate(0, 0.5))
                pairs += [key, rng.randbytes(size)]
            request = ("MSETEX", key_count, *pairs, "EX", TTL_SECONDS)
            self._templates.append(encode(request).split(prefix(0)))

    def keys(self, number: int) -> list[bytes]:
        return [b"%s%03d" % (prefix(number), index) for index in range(self.key_count)]

    def write_request(self, number: int) -> bytes:
        return prefix(number).join(self._templates[number % TEMPLATE_COUNT])


def prefix(number: int) -> bytes:
    """All prefixes have the same length, so one can replace another in an encoded request."""
    return b"{%02d}:%09d:" % (number % TAG_COUNT, number)
