"""Replays recorded histories on our controllers, in virtual time, and compares the state after each step."""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass, field

from apiserver import AsyncLocalCluster
from apiserver.server.auth import User
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.apiserver.differential.fields import FieldDifference
from tests.apiserver.differential.histories.explained import unexplained_differences
from tests.apiserver.differential.histories.player import CONTROLLERS, History, observe_all
from tests.apiserver.differential.histories.recorder import Recording
from tests.apiserver.differential.histories.states import DECISIVE_PARTS
from tests.apiserver.differential.versions import compared_version
from tests.helpers.waiting import WAIT_S

_STEP_S = 20
"""The virtual time between two steps, in which batches and short backoffs end."""


@dataclass
class Outcome:
    """The replay of one history.

    Attributes:
        recording: What the original did.
        steps: How many steps were compared. It is less than recorded after a difference, or after a random decision.
        differences: What differs after the last of these steps. Later steps would only show the consequences.
    """

    recording: Recording
    steps: int = 0
    differences: list[FieldDifference] = field(default_factory=list)

    def __str__(self) -> str:
        """Describes the setup, each step with the pods and revisions that it left in the original, and the differences."""
        lines = [f"seed {self.recording['seed']}: {json.dumps(self.recording['setup'])}"]
        for number, (step, real) in enumerate(self.recording["steps"][: self.steps]):
            lines.append(f"  {number:2} {json.dumps(step)} -> {real['pods']} {real['revisions']}")
        lines += [f"  DIFFERS {difference}" for difference in self.differences]
        return "\n".join(lines)


def replay(recordings: list[Recording]) -> list[Outcome]:
    """Plays the histories together, on one new cluster."""
    clock = VirtualClock("manual")
    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        return runner.run(_replay(clock, recordings))


async def _replay(clock: VirtualClock, recordings: list[Recording]) -> list[Outcome]:
    outcomes = [Outcome(recording) for recording in recordings]
    async with AsyncLocalCluster(
        version=compared_version(), nodes=0, time=clock, seed=1, controllers=CONTROLLERS
    ) as kube:
        client = kube.client(User("admin", groups=("system:masters",)))
        running: dict[History, Outcome] = {}
        for outcome in outcomes:
            recording = outcome.recording
            if recording["steps"]:
                history = History(
                    client, clock.now_s, f"seed-{recording['seed']}", recording["kind"], recording["setup"]
                )
                await history.prepare()
                running[history] = outcome
        await kube.settle(timeout_s=WAIT_S)

        while running:
            steps = {history: outcome.recording["steps"][outcome.steps][0] for history, outcome in running.items()}
            for history, step in steps.items():
                await history.play(step)
            await kube.settle(timeout_s=WAIT_S)
            for history, step in steps.items():
                if "ResourceQuota" in history.setup:
                    await history.recount_quota()
                await history.end_backoffs(step)
            await kube.settle(timeout_s=WAIT_S)
            await kube.advance(_STEP_S)
            await observe_all(client, running)
            running = {history: outcome for history, outcome in running.items() if _compare(history, outcome)}
    return outcomes


def _compare(history: History, outcome: Outcome) -> bool:
    """Compares the state after the next step of a recording. Returns whether the history goes on."""
    step, real = outcome.recording["steps"][outcome.steps]
    outcome.steps += 1
    outcome.differences = unexplained_differences(history, step, real)
    if outcome.differences or any(real[part] != history.seen.state[part] for part in DECISIVE_PARTS):
        return False
    return outcome.steps < len(outcome.recording["steps"])
