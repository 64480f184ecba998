"""Faulty plugins delay only the pods for which they fail, and the status of these pods names the plugin."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import Any

import pytest

from apiserver.client import find_condition
from apiserver.scheduler import SUCCESS, Scheduler, SchedulerConfig, Status
from tests.apiserver.scheduler.conftest import add_node, node_of, pod_with_cpu, unscheduled_because

REPAIRED = threading.Event()


def raise_error() -> None:
    raise RuntimeError("boom")


def loop() -> None:
    while not REPAIRED.is_set():
        pass


FAULTS: dict[str, Callable[[], Any]] = {
    "raises": raise_error,
    "waits": REPAIRED.wait,
    "loops": loop,
    "returns-nothing": lambda: None,
    "returns-1000": lambda: 1000,
}


class Faulty:
    """Fails for pods by their name: for "filter-raises", `filter` raises an error. Works for all pods once REPAIRED is set."""

    name = "Faulty"

    def _result(self, point: str, pod: Any, correct: Any = SUCCESS) -> Any:
        faulty_point, _, fault = pod.key.name.partition("-")
        return FAULTS[fault]() if faulty_point == point and not REPAIRED.is_set() else correct

    def pre_enqueue(self, pod: Any) -> Status:
        return self._result("enqueue", pod)

    def filter(self, state: dict, pod: Any, node: Any) -> Status:
        return self._result("filter", pod)

    def score(self, state: dict, pod: Any, node: Any) -> int:
        return self._result("score", pod, 0)

    def reserve(self, state: dict, pod: Any, node_name: str) -> Status:
        return self._result("reserve", pod)

    def permit(self, state: dict, pod: Any, node_name: str) -> Status:
        return self._result("permit", pod)

    async def pre_bind(self, state: dict, pod: Any, node_name: str) -> Status:
        return self._result("prebind", pod)


MESSAGES = {
    "enqueue-raises": "plugin Faulty: RuntimeError: boom",
    "filter-raises": "plugin Faulty: RuntimeError: boom",
    "filter-waits": "plugin Faulty: filter took more than",
    "filter-loops": "plugin Faulty: filter took more than",
    "filter-returns-nothing": "plugin Faulty: filter returned None, which is not a Status",
    "score-returns-1000": "plugin Faulty: score 1000 of node",
    "reserve-raises": "plugin Faulty: RuntimeError: boom",
    "permit-waits": "plugin Faulty: permit took more than",
    "prebind-returns-nothing": "plugin Faulty: pre_bind returned None, which is not a Status",
}
"""The prefix of the message in each pod's status, by pod name."""


async def test_a_faulty_plugin_delays_only_the_pods_it_fails_for(api, client, run, eventually, caplog, request):
    request.addfinalizer(REPAIRED.set)
    for name in ("a", "b"):
        await add_node(client, name, cpu="8")
    run(config=SchedulerConfig(plugins=[Faulty()], plugin_limit_s=0.2))
    for name in (*MESSAGES, "good"):
        await client.create("pods", pod_with_cpu(name))
    await eventually(lambda: node_of(api, "good"))
    for name, message in MESSAGES.items():  # on a busy host, any call may exceed the limit once, and is then retried
        await eventually(lambda name=name, message=message: unscheduled_because(api, name).startswith(message))
    reasons = {find_condition(api.one("pods", name), "PodScheduled")["reason"] for name in MESSAGES}
    assert reasons == {"SchedulerError"}
    assert "pod default/filter-waits: plugin Faulty: filter took more than" in caplog.text
    REPAIRED.set()
    await eventually(lambda: all(node_of(api, name) for name in MESSAGES), step_s=0.1)


@pytest.mark.parametrize(
    ("plugin", "message"),
    [
        (
            type("Idle", (), {"name": "Idle"}),
            "plugin Idle implements no extension point; expected one of: pre_enqueue, sort_key",
        ),
        (
            type("Nameless", (), {"filter": lambda *_: SUCCESS}),
            "is not a scheduler plugin: expected an object with a `name`",
        ),
    ],
)
def test_objects_that_are_no_plugins_are_rejected_at_the_start(client, plugin: type, message: str):
    with pytest.raises(ValueError, match=message):
        Scheduler(client, SchedulerConfig(plugins=[plugin]))


class Unhashable:
    """Its `prepare` is called for the nodes that fit, which takes the result of `sign`."""

    name = "Unhashable"

    def sign(self, pod):
        return []

    def filter(self, state, pod, node):
        return SUCCESS

    async def prepare(self, pod, nodes):
        return SUCCESS


async def test_an_unhashable_signature_is_reported(api, client, run, eventually):
    await add_node(client, "a")
    run(Unhashable())
    await client.create("pods", pod_with_cpu("p"))
    await eventually(lambda: "unhashable type" in unscheduled_because(api, "p"))


@pytest.mark.logs_errors("a handler of")
async def test_an_error_in_a_queueing_hint_is_not_our_bug(client, run, eventually, caplog):
    class Broken:
        name = "Broken"
        events = ["configmaps/Add"]

        def filter(self, state, pod, node): ...

        def queueing_hint(self, event, obj):
            raise KeyError("planted")

    await run(Broken).is_watching.wait()
    await client.create("configmaps", {"metadata": {"name": "settings", "namespace": "default"}})
    await eventually(lambda: "planted" in caplog.text)
    assert "a bug in kvcluster" not in caplog.text
