"""A method of `kube` or `etcd` that returns a context manager takes effect at once, or fails a test that never enters it."""

from __future__ import annotations

import asyncio
import inspect
import os
import re
import sys
from collections.abc import Awaitable, Callable
from functools import cache, partial
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

import apiserver
import kvcluster
from apiserver import LocalCluster
from apiserver.client import Client
from kvcluster import Cluster
from kvcluster.errors import UnusedFaultError
from tests.apiserver.pytest_plugin.real_runs import run_on
from tests.apiserver.pytest_plugin.runs import run_pytest

# The clusters import these modules only on use, and the search below must find their classes.
import_module("apiserver.testing.handles.nodes")
import_module("apiserver.testing.handles.pods")
import_module("apiserver.testing.operator.handles")

VALUES: dict[str, Any] = {
    "member": 0,
    "command": ["false"],
    "seconds": 1,
    "share": 0.1,
    "resource_version": 1,
    "function": lambda *arguments: "",
}
"""A value for each required parameter of the methods that are found."""
OPTIONS: dict[str, dict[str, Any]] = {"fence": {"user": "*:operator"}, "use": {"cpu": "1"}}
"""The optional arguments without which a method rejects the call."""
RECEIVERS: dict[str, tuple[Callable[[], Any], Callable[[Any], Any]]] = {
    "kube": (lambda: LocalCluster(nodes=0), lambda kube: kube),
    "kube.aio": (lambda: LocalCluster(nodes=0), lambda kube: kube.aio),
    "kube.pods()": (lambda: LocalCluster(nodes=1), lambda kube: kube.pods("app=web")),
    "kube.aio.pods()": (lambda: LocalCluster(nodes=1), lambda kube: kube.aio.pods("app=web")),
    "etcd": (partial(Cluster, members=3), lambda etcd: etcd),
    "etcd.aio": (Cluster, lambda etcd: etcd.aio),
    "etcd.member()": (partial(Cluster, members=3), lambda etcd: etcd.member(0)),
    "etcd.aio.member()": (Cluster, lambda etcd: etcd.aio.member(0)),
}
"""The objects that have such methods: how to create a cluster, and how to get the object from it."""


@cache
def list_context_manager_types() -> set[str]:
    """Returns the names by which an annotation can promise a context manager. `@contextmanager` leaves an Iterator."""
    names = {"Iterator", "AsyncIterator", "Generator", "AsyncGenerator", "Self", "Any"}
    for module_name, module in list(sys.modules.items()):
        if module_name.startswith(("apiserver", "kvcluster")):
            for name, value in vars(module).items():
                if inspect.isclass(value) and (hasattr(value, "__enter__") or hasattr(value, "__aenter__")):
                    names.add(name)
    return names


def find_block_methods(cls: type) -> dict[str, Callable[..., Any]]:
    """Returns the public methods of a class that may return a context manager."""
    methods = {}
    for name, method in inspect.getmembers(cls, inspect.isfunction):
        result = method.__annotations__.get("return")
        outer_types = re.sub(r"\[.*\]", "", str(result)).split(" | ")
        if not name.startswith("_") and list_context_manager_types().intersection(outer_types):
            methods[name] = method
    return methods


def list_handle_classes() -> list[type]:
    """Returns the public classes whose methods reach a cluster through a caller. Abstract classes have no instances."""
    exports = [getattr(package, name) for package in (apiserver, kvcluster) for name in package.__all__]
    modules = ("apiserver.testing", "kvcluster.cluster.in_process", "kvcluster.harness.faults")
    classes = [export for export in exports if inspect.isclass(export) and export.__module__.startswith(modules)]
    return [cls for cls in classes if "_caller" in inspect.getsource(cls) and not inspect.isabstract(cls)]


def call(receiver: Any, name: str) -> Any:
    method = getattr(receiver, name)
    arguments = []
    for parameter in inspect.signature(method).parameters.values():
        if parameter.default is parameter.empty and parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
            arguments.append(VALUES[parameter.name])
        elif parameter.name == "groups":
            arguments.append(VALUES["member"])
    return method(*arguments, **OPTIONS.get(name, {}))


def has_taken_effect(name: str, result: Any, cluster: Any) -> bool:
    """Returns false for a result of a new type, until it gets its evidence here."""
    if name == "env":
        return os.environ.get("KUBECONFIG") == str(cluster.kubeconfig_path)
    if isinstance(result, Awaitable):
        return False  # nothing awaits it here
    if isinstance(result, Client):

        async def list_namespaces() -> bool:
            try:
                return bool(await result.list("namespaces"))
            finally:
                await result.__aexit__(None, None, None)

        return asyncio.run(list_namespaces())
    if isinstance(result, kvcluster.LastingFault):
        result.end()  # tests/kvcluster/cluster/test_lasting_faults.py shows its effect
        return True
    return getattr(result, "is_over", True) is False  # a fault or a rule for pods is active


@pytest.mark.integration
def test_every_method_that_returns_a_context_manager_takes_effect_or_fails():
    tried = set()
    for label, (create_cluster, get_receiver) in RECEIVERS.items():
        with create_cluster() as cluster:
            receiver = get_receiver(cluster)
            for name, method in find_block_methods(type(receiver)).items():
                tried.add(method)
                if label == "etcd.aio" and name == "client":
                    continue  # the client works without a block, but needs a running loop; test_async_classes.py uses it
                if name == "port_forward":
                    continue  # only its block gives the port, so no test can rely on a call without one
                try:
                    result = call(receiver, name)
                except UnusedFaultError:  # such as `drop_watches`, which acts at once and finds no watch
                    continue
                is_in_effect = has_taken_effect(name, result, cluster)
                messages = cluster._checks.unstarted_calls.take_messages()
                assert is_in_effect != bool(messages), f"{label}.{name}"
            cluster._checks.waive_faults()  # no client has hit the faults
    assert {LocalCluster.env, LocalCluster.run_operator, Cluster.fail} <= tried

    # No handle has such a method that was not tried. The blocking etcd client is no fixture, and explore tests its own view.
    for cls in list_handle_classes():
        untried = [name for name, method in find_block_methods(cls).items() if method not in tried]
        assert not untried, f"add a {cls.__name__} to RECEIVERS"


@pytest.mark.integration
def test_env_without_a_block_lasts_until_the_cluster_stops(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("KUBECONFIG", "mine")
    with LocalCluster(nodes=0) as one, LocalCluster(nodes=0) as other:
        first = one.env()
        other.env()
        assert os.environ["KUBECONFIG"] == str(other.kubeconfig_path)
        with first:
            assert os.environ["KUBECONFIG"] == str(one.kubeconfig_path)
    assert os.environ["KUBECONFIG"] == "mine"


def test_the_block_of_a_cluster_fails_if_its_operator_has_never_run():
    with pytest.raises(AssertionError, match=r"run_operator\(…\) was never entered"), LocalCluster(nodes=0) as kube:
        kube.run_operator(["false"])


@pytest.mark.integration
def test_pytest_reports_a_failure_and_the_next_test_is_not_affected(tmp_path: Path):
    suite = """
import asyncio, os
BEFORE = os.environ.get("KUBECONFIG")

def test_operator(kube):
    kube.run_operator(["false"])

async def test_await(etcd):
    etcd.aio.fail()

def test_session(kube_session):
    kube_session.env()
    kube_session.aio.run_operator(["false"])

def test_skipped(kube_session):
    kube_session.run_operator(["false"])
    pytest.skip()

@pytest.mark.own_clusters
async def test_next(kube_session):
    assert os.environ.get("KUBECONFIG") == BEFORE
    task = asyncio.create_task(kube_session.aio.wait("pod/never"))
    task.cancel()
    await asyncio.wait([task])

@pytest.fixture(scope="module")
def redirected(kube_session):
    kube_session.env()

@pytest.mark.parametrize("number", range(2))
def test_wider_fixture(redirected, kube, number):
    assert os.environ["KUBECONFIG"] == str(kube.kubeconfig_path)
"""
    report = run_pytest(tmp_path, suite)
    assert "3 failed, 3 passed, 1 skipped" in report and " error" not in report, report
    assert "run_operator(…) was never entered" in report and "fail(…) was never awaited" in report


@pytest.mark.integration
def test_the_same_holds_on_a_real_cluster(tmp_path: Path):
    suite = """
import os

def test_env(kube):
    kube.env()
    assert os.environ["KUBECONFIG"] == str(kube.kubeconfig_path)

def test_await(kube):
    kube.aio.apply(POD)
"""
    with LocalCluster(nodes=0) as real:
        report = run_on(real, tmp_path, suite)
    assert "1 failed, 1 passed" in report and "apply(…) was never awaited" in report, report


@pytest.mark.integration
def test_the_first_test_of_a_run_is_checked_too(tmp_path: Path):
    report = run_pytest(tmp_path, "def test_first(kube_session):\n    kube_session.fail(verb='delete')\n")
    assert "1 failed" in report and " error" not in report, report
