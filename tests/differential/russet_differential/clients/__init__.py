"""Ordinary clients. Each kind is a frozen dataclass of parameters; `scenario` lists the kinds.

A scenario has at most one client of a kind. A kind that does not read its replies writes with a command that no other
kind uses, so that the server's statistics count its writes.
"""

from abc import ABC, abstractmethod
from random import Random
from typing import ClassVar

from ..session import Session
from ..state import State


class Client(ABC):
    # A job has a fixed amount of work. The other clients continue until all jobs are complete.
    is_job: ClassVar[bool] = False
    # Does the server determine the client's rate of requests?
    has_share: ClassVar[bool] = False

    @property
    def name(self) -> str:
        return type(self).__name__

    @classmethod
    @abstractmethod
    def draw(cls, rng: Random, state: State) -> "Client": ...

    @abstractmethod
    async def run(self, session: Session) -> None:
        """Prepares, awaits `session.ready`, and records what the client gets in `session.counts`."""
