"""The controllers and the scheduler match the recorded decisions of Kubernetes, even across restarts."""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
from collections.abc import Iterable, Iterator
from functools import cache

import pytest

from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from apiserver.testing.local_backend import LocalBackend
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.decisions.asker import Asker
from tests.decisions.player import Player
from tests.decisions.questions import RECORDED_VERSION, Question, load
from tests.decisions.record import RECORDED
from tests.decisions.scenarios import SCENARIOS, Scenario, job_with_failures, silent_node
from tests.helpers.repetitions import integration_after, integration_if
from tests.helpers.waiting import WAIT_S

KUBERNETES = json.loads(RECORDED.read_text())
CHANGED = {"create Pod": "Create Pod", "delete Pod": "Delete Pod", "no new claims to deallocate, ": ""}
"""Messages that have changed since the recorded version."""
ADDED = ": Unused="
"""A condition that claims have since then."""
REMEMBERED = (silent_node, job_with_failures)
"""Here, Kubernetes too decides by what only the running controllers know: since when a node is silent, and that a deleted pod had
failed."""
QUESTIONS = load()
CLOCK = VirtualClock("manual")
CONTROLLERS = "kube-controller-manager"
PAUSE_S = 2.0
SEED = int(os.environ.get("DECISIONS_SEED") or random.randrange(1_000_000))
"""Chooses when controllers are killed. A test that fails prints it, and the variable DECISIONS_SEED repeats it."""


@pytest.fixture(scope="module")
def runner() -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=CLOCK.new_event_loop) as runner:
        yield runner


@pytest.fixture(scope="module")
def version(request: pytest.FixtureRequest) -> KubernetesVersion:
    """The version of the cluster, unless a test has it as an indirect parameter."""
    return getattr(request, "param", DEFAULT_VERSION)


@pytest.fixture(scope="module")
def cluster(runner: asyncio.Runner, version: KubernetesVersion) -> Iterator[LocalBackend]:
    async def start() -> LocalBackend:
        cluster = LocalBackend(nodes=2, time=CLOCK, version=version)
        await cluster.start()
        await cluster.wait_ready()
        return cluster

    cluster = runner.run(start())
    yield cluster
    runner.run(cluster.stop())


def without_added(lines: list[str]) -> list[str]:
    return [line for line in lines if ADDED not in line]


def recorded(scenario: Scenario) -> list[str]:
    lines = KUBERNETES[scenario.__name__.replace("_", "-")]
    for old, new in CHANGED.items():
        lines = [line.replace(old, new) for line in lines]
    return sorted(lines)


async def play(cluster: LocalBackend, scenario: Scenario, kill_at: int = 0) -> tuple[list[str], int]:
    """Returns the decisions, and the number of requests of the controllers in the namespace of the scenario.

    After the request `kill_at`, all controllers are killed, whatever they do. New ones start PAUSE_S later.
    """
    name = scenario.__name__.replace("_", "-") + (f"-{kill_at}" if kill_at else "")
    requests = cluster.fault_injector.requests
    requests.clear()

    async def replace_controllers() -> None:
        await requests.wait(kill_at, WAIT_S, user_agent=CONTROLLERS, namespace=name)
        cluster.planes.current.supervisor.kill_one("controllers")
        await CLOCK.sleep(PAUSE_S)
        cluster.planes.current.supervisor.start_one("controllers")

    async with asyncio.TaskGroup() as tasks:
        if kill_at:
            tasks.create_task(replace_controllers())
        lines = await Player(cluster.client(), name, CLOCK.advance).play(scenario)
        count = requests.count(user_agent=CONTROLLERS, namespace=name)
        await CLOCK.advance(PAUSE_S)
    return lines, count


@cache
def undisturbed(runner: asyncio.Runner, cluster: LocalBackend, scenario: Scenario) -> tuple[list[str], int]:
    return runner.run(play(cluster, scenario))


@pytest.mark.parametrize("scenario", integration_after(6, SCENARIOS), ids=lambda scenario: scenario.__name__)
def test_decisions_are_those_of_kubernetes(runner: asyncio.Runner, cluster: LocalBackend, scenario: Scenario):
    assert without_added(undisturbed(runner, cluster, scenario)[0]) == recorded(scenario)


def objects(lines: list[str]) -> list[str]:
    """The lines without those of events, which may be repeated or lost when their sender ends.

    The positions of conditions are removed, too. They show which changes a controller has seen one by one.
    """
    of_objects = [line for line in lines if ": Normal " not in line and ": Warning " not in line]
    return sorted(re.sub(r"conditions\[\d+\]", "condition", line) for line in of_objects)


@pytest.mark.integration
@pytest.mark.parametrize("runs", [1, pytest.param(20, marks=pytest.mark.slow)])
@pytest.mark.parametrize(
    "scenario",
    [each for each in SCENARIOS if each not in REMEMBERED],
    ids=lambda scenario: scenario.__name__,
)
def test_restarted_controllers_converge_to_the_same_state(
    runner: asyncio.Runner, cluster: LocalBackend, scenario: Scenario, runs: int
):
    """In each run, their predecessors are killed after a random one of their requests."""
    _, count = undisturbed(runner, cluster, scenario)
    for kill_at in set(random.Random(f"{SEED} {scenario.__name__}").choices(range(1, count + 1), k=runs)):
        print(f"DECISIONS_SEED={SEED}: the controllers are killed after request {kill_at} of {count}")
        found, _ = runner.run(play(cluster, scenario, kill_at))
        assert objects(without_added(found)) == objects(recorded(scenario))


def transcript(question: Question, responses: Iterable[list[str]]) -> list[str]:
    return [
        line for step, response in zip(question.steps, responses, strict=True) for line in (step.command, *response)
    ]


def check_question(runner: asyncio.Runner, cluster: LocalBackend, name: str, version: str) -> None:
    """A question may differ for a stated reason. Remove the reason once the responses are equal."""
    question = QUESTIONS[name]

    async def ask() -> list[list[str]]:
        player = Player(cluster.client(), name, CLOCK.advance)
        async with player.in_namespace():
            return await Asker(player).ask(question)

    responses = runner.run(ask())
    expected = (step.expected(version) for step in question.steps)
    assert transcript(question, responses) == transcript(question, expected), question.title
    obsolete = [each.reason for step in question.steps for each in step.differences if each.ours == step.theirs]
    assert not obsolete, "no longer needed"


@pytest.mark.parametrize("name", integration_if(lambda name: not name.endswith("-0"), QUESTIONS))
def test_probes_get_the_responses_of_kubernetes(runner: asyncio.Runner, cluster: LocalBackend, name: str):
    check_question(runner, cluster, name, DEFAULT_VERSION)


@pytest.mark.integration
@pytest.mark.parametrize("version", [RECORDED_VERSION], indirect=True)
@pytest.mark.parametrize("scenario", SCENARIOS, ids=lambda scenario: scenario.__name__)
def test_the_recorded_version_decides_without_differences(
    runner: asyncio.Runner, cluster: LocalBackend, scenario: Scenario
):
    assert runner.run(play(cluster, scenario))[0] == sorted(KUBERNETES[scenario.__name__.replace("_", "-")])


def question_param(name: str) -> object:
    """Leaves a question to `make integration`, unless its responses have changed since the recorded version."""
    has_changed = any(each.is_newer for step in QUESTIONS[name].steps for each in step.differences)
    return pytest.param(name, marks=() if has_changed else pytest.mark.integration)


@pytest.mark.parametrize("version", [RECORDED_VERSION], indirect=True)
@pytest.mark.parametrize("name", [question_param(name) for name in QUESTIONS])
def test_probes_of_the_recorded_version(runner: asyncio.Runner, cluster: LocalBackend, name: str):
    check_question(runner, cluster, name, RECORDED_VERSION)
