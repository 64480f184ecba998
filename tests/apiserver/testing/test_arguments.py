"""The arguments of LocalCluster, Cluster, their methods and markers are typed, and mistakes are explained.

mypy checks this file, too (`make lint`). It reports a `type: ignore` that it does not need, so it must find every mistake here.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable

import pytest

from apiserver import AsyncLocalCluster, LocalCluster
from apiserver.nodes.simulated import DeviceHandle, NodeHandle, PodRule, PodSelection
from apiserver.pytest_plugin import mark_etcd, mark_kube
from apiserver.server.fault_injection import RequestLog
from apiserver.testing.handles.nodes import Device, Node
from apiserver.testing.handles.pods import Pods, Rule
from apiserver.testing.handles.requests import Requests
from kvcluster import AsyncCluster, Cluster
from kvcluster.harness.faults.handles import Fault
from kvcluster.harness.faults.rules import FaultRule


def says(function: Callable[[], object], text: str) -> bool:
    """Whether a call fails with exactly this message."""
    with pytest.raises(TypeError) as caught:
        function()
    return str(caught.value) == text


def test_a_sync_facade_shows_the_arguments_of_its_inner_class() -> None:
    for front, inner in ((LocalCluster, AsyncLocalCluster), (Cluster, AsyncCluster)):
        assert inspect.signature(front) == inspect.signature(inner)
        assert inspect.getdoc(front.__init__) == inspect.getdoc(inner.__init__)
    assert {"nodes", "time", "seed", "store_port", "authorization"} <= {*inspect.signature(LocalCluster).parameters}


def test_a_wrong_name_of_an_argument_gets_the_right_one() -> None:
    assert says(
        lambda: LocalCluster(node=3),  # type: ignore[call-arg]
        "LocalCluster has no argument 'node'; did you mean 'nodes'?",
    )
    assert says(
        lambda: Cluster(member=3),  # type: ignore[call-arg]
        "Cluster has no argument 'member'; did you mean 'members'?",
    )
    with LocalCluster(nodes=1, time="manual") as kube:
        assert says(
            lambda: kube.wait("pod/web", timeout=3),  # type: ignore[call-overload]
            "wait() has no argument 'timeout'; did you mean 'timeout_s'?",
        )
        assert says(
            lambda: kube.fail(503, resorce="pods"),  # type: ignore[call-arg]
            "fail() has no argument 'resorce'; did you mean 'resource'?",
        )
        assert says(
            lambda: kube.node("node-0").cordon(force=True),  # type: ignore[call-arg]
            "cordon() has no argument 'force'; it has none",
        )
        assert says(
            lambda: kube.list(),  # type: ignore[call-arg]
            "list(): missing a required argument: 'resource'",
        )
        assert says(
            lambda: kube.pods().fail(30),  # type: ignore[call-arg]
            "fail(): too many positional arguments; these arguments need their names: exit_code, seconds, times, optional",
        )
        assert says(
            lambda: kube.node("node-0").cordon(True),  # type: ignore[call-arg]
            "cordon(): too many positional arguments; it takes none",
        )


async def test_the_methods_for_coroutines_have_the_same_arguments() -> None:
    async with LocalCluster(nodes=0) as kube:
        with await kube.aio.fail(503, verb="list", times=1, optional=True) as fault:
            assert fault.hits == 0
        with pytest.raises(TypeError, match="did you mean 'timeout_s'"):
            await kube.aio.wait("pod/web", timeout=3)  # type: ignore[call-overload]


def test_typed_markers_are_those_of_pytest() -> None:
    assert mark_kube(nodes=3, time="manual") == pytest.mark.kube(nodes=3, time="manual")
    assert mark_etcd(members=3) == pytest.mark.etcd(members=3)
    assert mark_kube(node=3).kwargs == {"node": 3}  # type: ignore[call-arg]


@pytest.mark.parametrize(
    ("handle", "inner"),
    [
        (Fault, FaultRule), (Rule, PodRule), (Pods, PodSelection), (Node, NodeHandle), (Device, DeviceHandle),
        (Requests, RequestLog),
    ],
)  # fmt: skip
def test_a_handle_has_all_methods_for_tests(handle: type, inner: type) -> None:
    methods = {name for name, _ in inspect.getmembers(inner, inspect.isfunction) if name[0] != "_"}
    internal = {
        "apply", "check_selection", "confirm", "covers", "discount", "explain", "find_number", "hit", "start_with", "stop",
        "wait_for_hit", "wait_late_effects", "waive", "list_without_gap", "summarize", "includes", "select",
    }  # fmt: skip
    assert methods - internal <= {*dir(handle)}
