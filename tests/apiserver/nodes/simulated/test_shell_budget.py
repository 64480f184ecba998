"""The simulated shell pays for all its work, and the commands of a pod share one budget.

These tests count lines of Python. `python -m tools.measure_shell` measures CPU time, which includes the work inside of C.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from math import inf
from types import FrameType

import pytest

from apiserver.client import Object
from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.containers import command_outcomes, container_logs
from apiserver.nodes.simulated.containers.behaviors import find_behaviors
from apiserver.nodes.simulated.containers.command_outcomes import COMMAND, predict, predict_pod
from apiserver.nodes.simulated.kubelet_api import commands, processes
from kvcluster.support.timing.steady_time import SteadyTime
from tests.apiserver.nodes.simulated import costly_scripts
from tests.helpers import builders
from tests.helpers.call_counter import calls_of
from tests.helpers.waiting import WAIT_S

ENVIRONMENT = shell.Environment("busybox", {}, has_other_variables=False, hostname="web", started_s=0.0)
SMALL_BUDGET = 30_000
COUNTED_UNITS = 10_000
LINES_PER_UNIT = 0.8
"""The lines of Python that a unit of the budget may pay for: about twice as many as in `while :; do :; done`."""
COUNTING_LOOP = "i=0; while :; do i=$((i + 1)); done"


class LineCountingBudget(shell.Budget):
    """Counts the lines of Python in the functions that are called after `free` units have been spent."""

    def __init__(self, free: int, counted: int) -> None:
        super().__init__(free + counted)
        self.lines = 0
        self._free = free

    def spend(self, **amounts: int) -> None:
        super().spend(**amounts)
        if self.spent > self._free:
            sys.settrace(self._trace)

    def _trace(self, frame: FrameType, event: str, argument: object) -> Callable[..., object] | None:
        if frame.f_code.co_name == "spend":
            return None
        self.lines += event == "line"
        return self._trace


def run(script: str, budget: shell.Budget) -> shell.Result:
    return shell.run_command(["sh", "-c", script], ENVIRONMENT, shell.Input(), budget=budget)


def assert_pays_for_its_work(script: str) -> None:
    """Checks the loop of a generated script, without the commands before it that build the state."""
    state, loop, _ = script.partition(costly_scripts.LOOP)
    cost_of_state = shell.Budget()
    run(f"{state}{loop} break 2; done; done", cost_of_state)
    budget, tracer = LineCountingBudget(cost_of_state.spent, COUNTED_UNITS), sys.gettrace()
    try:
        run(script, budget)
    finally:
        sys.settrace(tracer)
    assert budget.lines < LINES_PER_UNIT * COUNTED_UNITS, script


@pytest.mark.integration
@pytest.mark.parametrize("text", costly_scripts.TEXTS, ids=ascii)
def test_a_script_pays_for_the_size_of_its_values(text):
    for script in costly_scripts.scripts_with_text(text, size=512):
        assert_pays_for_its_work(script)


@pytest.mark.integration
@pytest.mark.parametrize("state", costly_scripts.STATES)
def test_a_script_pays_for_the_number_of_its_jobs_and_variables(state):
    for script in costly_scripts.scripts_with_state(state, size=100):
        assert_pays_for_its_work(script)


@pytest.mark.integration
def test_a_script_pays_for_parsing_and_for_long_commands():
    for script in costly_scripts.scripts_with_syntax(size=100):
        assert_pays_for_its_work(script)


@pytest.mark.parametrize(
    ("state", "operation"),
    [
        ("export {names}", "(:)"),
        ("export {names}", "sh -c :"),
        ("set -- {names}", "shift"),
        ("set -- {names}", ": ${*:+a}"),
        ("read {names}", ". ./file"),
        ("x=$(for i in {names}; do ls; done)", ": ${x:+a}"),
    ],
)
def test_a_script_pays_for_what_a_single_line_of_python_copies_or_searches(state, operation):
    def cost_of_operation(size: int) -> int:
        script = state.format(names=" ".join(f"v{number}" for number in range(size)))
        without, with_operation = shell.Budget(), shell.Budget()
        run(script, without)
        run(f"{script}; {operation}", with_operation)
        return with_operation.spent - without.spent

    assert cost_of_operation(200) - cost_of_operation(100) >= 100


def test_the_output_before_the_end_of_the_budget_is_kept():
    result = run(f"echo first; {COUNTING_LOOP}", shell.Budget(SMALL_BUDGET))
    assert (result.after_s, [output.text for output in result.outputs]) == (inf, ["first\n"])
    assert result.assumptions == ["the script runs forever, because it does too much to be interpreted"]


@pytest.mark.integration
def test_the_budget_is_enough_for_an_ordinary_loop():
    result = run("i=0; while [ $i -lt 1000 ]; do i=$((i + 1)); echo step $i; sleep 1; done; exit 3", shell.Budget())
    assert (result.after_s, result.exit_code, result.assumptions) == (1000, 3, [])


def test_success_is_assumed_if_the_budget_ends_before_its_condition_is_tried_again():
    words, needed = ["sh", "-c", "seq 100; [ -f lock ]; exit 1"], shell.Budget()
    shell.run_command(words, ENVIRONMENT, shell.Input(), budget=needed)
    prediction = predict(words, ENVIRONMENT, shell.Budget(needed.spent + 100))
    assert (prediction.end.exit_code, prediction.cost) == (0, needed.spent + 100)


# A whole pod ----------------------------------------------------------------------------------------------------------


@pytest.fixture
def small_budget(monkeypatch) -> None:
    monkeypatch.setattr(command_outcomes, "MAX_COST", SMALL_BUDGET)
    monkeypatch.setattr(command_outcomes, "MAX_EPHEMERAL_COST", SMALL_BUDGET // 4)
    monkeypatch.setattr(container_logs, "MAX_COST", SMALL_BUDGET)


def script_container(name: str, script: str, **fields: object) -> Object:
    return builders.container(name, "busybox", command=["sh", "-c", script], **fields)


def iterations_of(action: Callable[[], object]) -> int:
    """Returns how often the shell evaluates the arithmetic of COUNTING_LOOP."""
    return calls_of(action, "apiserver.nodes.simulated.shell").count("calculate")


def test_containers_probes_and_hooks_share_one_budget(small_budget):
    pod = costly_scripts.pod_with_script(COUNTING_LOOP, containers=5)
    alone = iterations_of(lambda: run(COUNTING_LOOP, shell.Budget(SMALL_BUDGET)))
    assert 0 < iterations_of(lambda: find_behaviors(pod, ())) <= 1.25 * alone
    assert sum(map(len, predict_pod(pod).values())) == 5 * 8, "each command has a prediction"


def test_an_endless_loop_leaves_enough_for_the_other_commands(small_budget):
    probe = {"exec": {"command": ["false"]}}
    containers = [script_container("loop", COUNTING_LOOP, readinessProbe=probe), script_container("fails", "exit 3")]
    behaviors = find_behaviors(builders.pod(containers=containers), ())
    assert not behaviors["loop"].is_ready
    assert (behaviors["fails"].end.exit_code, behaviors["fails"].assumptions) == (3, ())


def test_an_ephemeral_container_changes_no_other_prediction(small_budget):
    pod = builders.pod(containers=[script_container("loop", COUNTING_LOOP)])
    before = predict_pod(pod)["loop"]
    pod["spec"]["ephemeralContainers"] = [script_container("debug", "exit 3")]
    assert predict_pod(pod)["loop"] == before
    assert predict_pod(pod)["debug"][COMMAND].end.exit_code == 3


def test_the_pods_of_a_workload_share_a_prediction_unless_the_script_sees_their_names(small_budget):
    env = [
        {"name": "POD", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
        {"name": "URL", "value": "http://$(POD)"},
    ]

    def predict_for(name: str, script: str) -> command_outcomes.Prediction:
        pod = builders.pod(name, metadata={"uid": name}, containers=[script_container("c", script, env=env)])
        return predict_pod(pod)["c"][COMMAND]

    assert predict_for("web-0", "sleep 7") is predict_for("web-1", "sleep 7")
    assert [predict_for(name, "[ $URL = http://web-0 ]").end.exit_code for name in ("web-0", "web-1")] == [0, 1]


async def test_the_logs_of_a_pod_share_one_budget(small_budget, fleet, client, api, eventually, clock):
    await fleet(1)
    containers = [script_container(f"c{number}", COUNTING_LOOP) for number in range(4)]
    await client.create("pods", builders.pod("web", nodeName="node-0", containers=containers))
    await eventually(lambda: api.one("pods", "web")["status"]["phase"] == "Running")
    pod = api.one("pods", "web")
    logs = container_logs.ContainerLogs(clock, SteadyTime(clock), lambda pod: find_behaviors(pod, ()))

    in_logs = iterations_of(lambda: [logs.write(pod, container["name"], []) for container in containers])
    assert 0 < in_logs <= iterations_of(lambda: run(COUNTING_LOOP, shell.Budget(SMALL_BUDGET)))


async def test_exec_stops_interpreting_each_chunk_of_input_when_its_budget_is_used_up(clock, monkeypatch):
    interpretations = []
    run_command = shell.run_command
    monkeypatch.setattr(
        shell, "run_command", lambda *args, **options: interpretations.append(1) or run_command(*args, **options)
    )
    monkeypatch.setattr(processes, "STDIN_IDLE_S", WAIT_S)
    words = ["sh", "-c", "seq 1000 >/dev/null; cat"]  # costs almost half of the budget
    request = commands.ExecRequest({}, "c", words, pytest.fail)
    program = commands.InterpretedCommand(request, ENVIRONMENT, None, shell.Budget(SMALL_BUDGET), clock)
    process = processes.SimulatedProcess(program, asyncio.Future(), has_stdin=True)
    for _ in range(50):
        await process.write(b"a")
        await asyncio.sleep(0)
    process.close_stdin()

    assert (await process.stdout.read(), await process.wait()) == (b"a" * 50, 0)
    assert len(interpretations) <= 4
