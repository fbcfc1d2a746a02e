"""What a trial needs from the deployment under test. A new kind of deployment provides a `Target` and a `Starter`."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Protocol, TypeAlias

from .counts import ServerCounts
from .state import State


class Target(Protocol):
    @property
    def port(self) -> int:
        """Behaves like one standalone server."""

    @property
    def database(self) -> int:
        """The database that clients select."""

    @property
    def operator_port(self) -> int:
        """Accepts DEBUG for a server that has data."""

    def configure(self, name: str, value: str) -> None:
        """Sets a directive on every server. Called before the operation."""

    def cpu_seconds(self) -> float:
        """The CPU time of the thread that executes commands. Must not wait for the server."""

    def received_calls(self, command: str) -> int:
        """How often a command was executed or refused. Called on any thread."""

    def operate(self) -> None:
        """Completes the state's operation. Called on another thread, while the clients run."""

    def measure(self) -> ServerCounts:
        """Called once, after the clients have left."""


# Starts a deployment with the state's data and limits. Must be picklable.
Starter: TypeAlias = Callable[[State], AbstractContextManager[Target]]
