"""Runs one scenario on one target."""

import asyncio
import time
from collections.abc import Callable

from russet_bench import BenchError

from .clients import Client
from .counts import Outcome
from .scenario import Scenario
from .session import Progress, Session
from .target import Starter, Target

# Shares are measured over this much of the server's busy time, however long a loaded machine takes to provide it.
BUSY_SECONDS = 0.6
UNSATURATED_SECONDS = 0.15
# Ends the measurement if the slow commands turn out not to keep the server busy.
MEASUREMENT_SECONDS_MAX = 20
TIMEOUT_SECONDS = 120


def run(start: Starter, scenario: Scenario) -> Outcome:
    outcome, started = Outcome(), time.monotonic()
    try:
        with start(scenario.state) as target:
            asyncio.run(asyncio.wait_for(_run_clients(target, scenario, outcome), TIMEOUT_SECONDS))
            outcome.server = target.measure()
    except asyncio.TimeoutError:
        outcome.failure = f"the clients did not finish within {TIMEOUT_SECONDS} s"
    except (BenchError, OSError) as error:
        outcome.failure = f"{type(error).__name__}: {error}"
    outcome.seconds = time.monotonic() - started
    return outcome


async def _run_clients(target: Target, scenario: Scenario, outcome: Outcome) -> None:
    progress = Progress()
    sessions = {client: Session(target, scenario.state, progress) for client in scenario.clients}
    outcome.clients = {client.name: session.counts for client, session in sessions.items()}
    tasks: dict[Client, asyncio.Task[None]] = {}
    # One at a time, so that no preparation disturbs a calibration.
    for client, session in sessions.items():
        tasks[client] = asyncio.create_task(client.run(session))
        await _until(lambda: all(sessions[client].is_ready or task.done() for client, task in tasks.items()))
    progress.started.set()
    operation = asyncio.create_task(asyncio.to_thread(target.operate))
    shares = await _measure_shares(target, progress, outcome)
    progress.measured.set()
    await _until(lambda: all(sessions[job].is_done or tasks[job].done() for job in tasks if job.is_job))
    # The operation may need the memory of a stalled client, which leaves only when the trial finishes.
    await asyncio.wait([operation], timeout=5)
    progress.finished.set()
    await asyncio.gather(operation, *tasks.values())
    for client, session in sessions.items():
        if client.has_share and progress.is_saturated:
            session.counts.share = shares.get(client.name)


async def _measure_shares(target: Target, progress: Progress, outcome: Outcome) -> dict[str, int]:
    if not progress.is_saturated:
        await asyncio.sleep(UNSATURATED_SECONDS)
        return {}
    cpu_before, before = target.cpu_seconds(), {name: counts.replies for name, counts in outcome.clients.items()}

    def busy_seconds() -> float:
        return target.cpu_seconds() - cpu_before + progress.slept_seconds

    try:
        await asyncio.wait_for(_until(lambda: busy_seconds() >= BUSY_SECONDS), MEASUREMENT_SECONDS_MAX)
    except asyncio.TimeoutError:
        return {}
    return {name: round((counts.replies - before[name]) / busy_seconds()) for name, counts in outcome.clients.items()}


async def _until(condition: Callable[[], bool]) -> None:
    while not condition():
        await asyncio.sleep(0.005)
