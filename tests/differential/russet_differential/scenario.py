"""Composes a state and two to five clients from a seed."""

from dataclasses import dataclass
from random import Random

from .clients import Client
from .clients.bulk import LargeMget, LargeValue, Pipeline, StalledReader, WriteOnly
from .clients.caching import CacheWriter, LockHolder
from .clients.messaging import KeyspaceEvents, PubSub, Queue
from .clients.short_lived import ConnectPerRequest, HalfClosing, Impatient, SendAndClose
from .clients.steady import Multiplexed, PatientReaders, Poller, Pool, SlowCommands
from .state import Focus, State

BULK: list[type[Client]] = [Pipeline, LargeMget, LargeValue, StalledReader, WriteOnly, PubSub]
SMALL: list[type[Client]] = [Pool, Multiplexed, Poller, Queue, ConnectPerRequest, SendAndClose, HalfClosing]
OTHERS: list[type[Client]] = [SlowCommands, PatientReaders, Impatient, CacheWriter, LockHolder, KeyspaceEvents]
KINDS = BULK + SMALL + OTHERS

# The candidates for the first client, and the likelier ones for the others.
KINDS_BY_FOCUS: dict[Focus, tuple[list[type[Client]], list[type[Client]]]] = {
    "time": ([SlowCommands, PatientReaders, PatientReaders], [*SMALL, Multiplexed, Poller]),
    "buffers": ([*BULK, Pipeline], [*BULK, *SMALL]),
    "keys": ([LockHolder], [CacheWriter, KeyspaceEvents, *SMALL]),
    "operations": ([LargeValue, Pipeline, KeyspaceEvents], [CacheWriter, KeyspaceEvents, LargeValue, Pool, Queue]),
}
FOCUS_WEIGHTS: dict[Focus, int] = {"time": 28, "buffers": 38, "keys": 16, "operations": 18}


@dataclass(frozen=True)
class Scenario:
    state: State
    clients: tuple[Client, ...]

    @classmethod
    def draw(cls, seed: int) -> "Scenario":
        rng = Random(seed)
        [focus] = rng.choices(list(FOCUS_WEIGHTS), list(FOCUS_WEIGHTS.values()))
        first, likely = KINDS_BY_FOCUS[focus]
        kinds, count = [rng.choice(first)], rng.randint(2, 5)
        while len(kinds) < count:
            if (kind := rng.choice(likely if rng.random() < 0.75 else KINDS)) not in kinds:
                kinds.append(kind)
        state = State.draw(rng, focus)
        # With a generator each, a new parameter of one kind leaves the rest of a seed unchanged.
        return cls(state, tuple(kind.draw(Random(f"{seed} {kind.__name__}"), state) for kind in kinds))

    def without(self, client: Client) -> "Scenario":
        return Scenario(self.state, tuple(other for other in self.clients if other != client))
