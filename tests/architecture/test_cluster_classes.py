"""Each cluster and each handle has an asynchronous class, which never blocks, and a blocking class, which only forwards."""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
import threading
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, contextmanager, suppress
from typing import Any

import pytest

import apiserver
import kvcluster
from apiserver.testing.access import thread_of
from kvcluster.support.concurrency.loop_thread import LoopThread
from tests.helpers.class_pairs import PAIRS
from tests.helpers.signatures import find_differences, list_methods, list_public_names
from tests.helpers.waiting import WAIT_S

BLOCKING_CLASSES = tuple(blocking for blocking, _ in PAIRS)


@pytest.mark.parametrize(("blocking", "asynchronous"), PAIRS, ids=lambda cls: cls.__name__)
def test_a_blocking_method_is_a_function_with_a_docstring_and_the_same_parameters(blocking: type, asynchronous: type):
    # `explore` runs a blocking scenario, and only a client in process can have a user.
    assert find_differences(blocking, asynchronous) <= {"aio", "explore", "client(…)"}
    for name, method in list_methods(blocking).items():
        # This is what "go to definition" shows.
        definition = ast.parse(textwrap.dedent(inspect.getsource(method))).body[0]
        assert isinstance(definition, ast.FunctionDef) and definition.name == name
        assert ast.get_docstring(definition), name


def test_each_public_class_with_an_asynchronous_form_is_in_a_pair():
    for package in (apiserver, kvcluster):
        for name in package.__all__:
            if f"Async{name}" in package.__all__:
                assert (getattr(package, name), getattr(package, f"Async{name}")) in PAIRS


# ---- no method of an asynchronous class blocks ----

VALUES: dict[str, Any] = {
    "command": ["false"], "function": lambda *arguments: "", "member": 0, "resource_version": 1, "seconds": 1,
}  # fmt: skip
"""A value for each required parameter of the methods that the walk calls."""
OPTIONS: dict[str, dict[str, Any]] = {
    "port_forward": {"reference": "pod/web", "port": 80},
    "add_node": {"name": "spare"}, "device": {"name": "gpu-0"}, "fence": {"user": "alice"}, "node": {"name": "node-0"},
    "use": {"cpu": "1"},
}  # fmt: skip
"""The arguments that only fit one method."""
DISRUPTIVE = {"delay", "drop", "partition", "pause"}
"""These need several members, or stop the only one. `fill_quota` returns the same kind of handle."""


def call(receiver: Any, name: str) -> Any:
    method = getattr(receiver, name)
    arguments = dict(OPTIONS.get(name, {}))
    for parameter in inspect.signature(method).parameters.values():
        if parameter.default is parameter.empty and parameter.kind is parameter.POSITIONAL_OR_KEYWORD:
            arguments.setdefault(parameter.name, VALUES.get(parameter.name))
    if re.search("(?<!Lasting)Fault|Rule", str(method.__annotations__.get("return"))):
        arguments["optional"] = True
    return method(**arguments)


@contextmanager
def frozen(thread: LoopThread) -> Iterator[None]:
    """Blocks the loop of a cluster. Fails if the block has had to wait until that loop went on by itself."""
    is_frozen, may_continue = threading.Event(), threading.Event()

    def freeze() -> bool:
        is_frozen.set()
        return may_continue.wait(WAIT_S)

    freezing = thread.submit(freeze)
    assert is_frozen.wait(WAIT_S)
    try:
        yield
    finally:
        may_continue.set()
    assert freezing.result(), "a plain method has waited for the cluster's loop"


def returns_a_handle(method: Callable[..., Any]) -> bool:
    names = re.findall(r"\w+", str(method.__annotations__["return"]))
    handles = {cls.__name__ for pair in PAIRS for cls in pair}
    return not handles.isdisjoint(names)


async def list_results(receiver: Any, thread: LoopThread) -> list[Any]:
    """Uses everything of an object that is not awaited, while the cluster's loop is blocked. Returns all it can return."""
    results = []
    names = sorted(list_public_names(type(receiver)))
    coroutine_names = [name for name in names if inspect.iscoroutinefunction(getattr(type(receiver), name))]
    with frozen(thread):
        results += [repr(receiver), str(receiver)]
        for special in (len, list):
            with suppress(TypeError):
                results.append(special(receiver))
        if hasattr(receiver, "__enter__"):
            with receiver:
                pass
        for name in set(names).difference(coroutine_names):
            with suppress(RuntimeError):  # such as `process` of an operator that does not run
                is_method = inspect.isfunction(getattr(type(receiver), name))
                results.append(call(receiver, name) if is_method else getattr(receiver, name))
    for name in coroutine_names:
        assert inspect.iscoroutinefunction(getattr(receiver, name))
        if name not in DISRUPTIVE and returns_a_handle(getattr(type(receiver), name)):
            results.append(await call(receiver, name))
    return results


async def test_nothing_that_an_asynchronous_cluster_returns_blocks_its_caller():
    visited: set[type] = set()
    async with AsyncExitStack() as stack:
        kube = await stack.enter_async_context(apiserver.LocalCluster(devices="h100", store_port=0))
        etcd = await stack.enter_async_context(kvcluster.Cluster())
        for cluster, thread in ((etcd, etcd._caller.thread), (kube, thread_of(kube))):
            pending = [cluster.aio]
            while pending:
                found = pending.pop()
                assert not isinstance(found, BLOCKING_CLASSES)
                if isinstance(found, apiserver.Client | kvcluster.RemoteClient):
                    stack.push_async_exit(found)
                elif any(isinstance(found, cls) for _, cls in PAIRS) and type(found) not in visited:
                    visited.add(type(found))
                    pending += await list_results(found, thread)
        assert len(kube._checks.unstarted_calls.take_messages()) == 1  # run_operator
    assert visited == {asynchronous for _, asynchronous in PAIRS} - {apiserver.AsyncKubeCluster}


async def test_the_walk_would_find_a_method_that_blocks(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setitem(globals(), "WAIT_S", 0.1)
    async with kvcluster.Cluster() as etcd:
        with pytest.raises(AssertionError), frozen(etcd._caller.thread):
            etcd.leader()
