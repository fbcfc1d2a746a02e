"""The shares of requests that succeeded, and of seconds in which the cluster was available."""

import math
from collections import Counter

from ..report import Metric, Sample


class Availability:
    """Times are seconds since the start of the load."""

    def __init__(self, requests_per_second: int) -> None:
        self._requests_per_second = requests_per_second
        self._counts: Counter[str] = Counter()
        self._served_seconds: set[int] = set()
        self._failed_seconds: set[int] = set()

    def record(self, began: float, ended: float, request_count: int, *, is_served: bool, is_repeated: bool) -> None:
        """The client sends nothing while it waits. The requests that fell due meanwhile share a batch's failure."""
        if is_repeated or not is_served:
            request_count = max(request_count, round((ended - began) * self._requests_per_second))
        self._counts["sent"] += request_count
        if not is_served:
            self._failed_seconds.update(range(math.floor(began), math.floor(ended) + 1))
            return
        self._served_seconds.add(math.floor(ended))
        self._counts["served"] += request_count
        if not is_repeated:
            self._counts["served at once"] += request_count

    def summary(self, seconds: int) -> Sample:
        """A second is available if some requests succeeded in it, and no request that failed was pending."""
        available = [second for second in self._served_seconds - self._failed_seconds if second < seconds]
        sent = max(1, self._counts["sent"])
        shares = {
            "successful requests (%)": self._counts["served"] / sent,
            "successful requests without a retry (%)": self._counts["served at once"] / sent,
            "available seconds (%)": len(available) / seconds,
        }
        return {Metric(name, 4, higher_is_better=True): 100 * share for name, share in shares.items()}
