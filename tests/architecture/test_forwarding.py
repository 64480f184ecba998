"""Each argument gets from a blocking method to its asynchronous form, and from there to the backend (decision 0056).

Each method is called with a distinct value for each parameter, and the layer below it is replaced by a recorder. The recorder
has that layer's real signatures, so it knows in which parameter a positional argument arrives. No cluster runs.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from typing import Any
from unittest.mock import AsyncMock, MagicMock, sentinel

import pytest

import apiserver
import kvcluster
from apiserver.nodes.simulated.faults.device_handle import DeviceHandle
from apiserver.nodes.simulated.faults.node_handle import NodeHandle
from apiserver.nodes.simulated.faults.pod_rules import PodSelection
from apiserver.nodes.simulated.fleet import Fleet
from apiserver.server.fault_injection.faults import ApiFaults
from apiserver.server.fault_injection.request_log import RequestLog
from apiserver.server.upstreams import ServiceAddresses
from apiserver.testing import kube, kube_async, local
from apiserver.testing.client_env.env_blocks import ClientEnvironment
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.local_backend import LocalBackend
from apiserver.testing.local_backend.cluster_time import ClusterTime
from apiserver.testing.local_backend.planes import Planes
from apiserver.testing.local_backend.reports import Reports
from apiserver.testing.local_backend.snapshots import ClusterSnapshots
from apiserver.testing.operator import runner, supervisor
from apiserver.testing.operator.runner import OperatorRunner
from apiserver.testing.pod_streams import commands, port_forward
from apiserver.testing.real.cluster import AsyncRealCluster, RealCluster
from kvcluster.cluster.in_process.faults import LocalFaults
from kvcluster.cluster.in_process.request_faults import RequestFaults
from kvcluster.cluster.in_process.request_log import RequestLog as StoreRequestLog
from kvcluster.cluster.in_process.snapshots import Snapshots
from kvcluster.cluster.shortcuts import Shortcuts
from kvcluster.harness.callers import BlockingCaller, DirectCaller
from kvcluster.harness.faults.rules import FaultRule
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.class_pairs import PAIRS
from tests.helpers.signatures import list_methods

LIFECYCLE = ("start", "stop", "close", "end")
"""The methods that each form implements by itself. They have no parameters."""
NOT_LIFECYCLE = ("MemberHandle.start", "AsyncMemberHandle.start")
"""These start one member, and are forwarded like any other method."""

DO_THE_WORK = {
    "AsyncCluster.add_member", "AsyncCluster.leader", "AsyncCluster.member", "AsyncCluster.move_leader",
    "AsyncCluster.status", "AsyncCluster.url_for", "AsyncCluster.wait_leader",
}  # fmt: skip
"""The methods that have no backend below them. tests/kvcluster/cluster tests their behavior."""

NOT_PASSED_ON = {
    "AsyncLocalCluster.dashboard": "open_browser",  # the method itself opens the browser
    "AsyncLocalCluster.outage": "optional",  # an outage never needs a hit
}

TARGETS = {
    "KubeCluster.env": ["open_account"],
    "AsyncKubeCluster.client": ["Client"],
    "AsyncKubeCluster.env": ["open_account"],
    "AsyncKubeCluster.exec": ["execute"],
    "AsyncKubeCluster.port_forward": ["PortForward"],
    "AsyncKubeCluster.kubeconfig": ["build_kubeconfig"],
    "AsyncLocalCluster.end_faults": ["clear"],
    "AsyncLocalCluster.outage": ["begin_outage"],
    "AsyncLocalCluster.run_operator": ["build_command", "OperatorRunner"],
    "AsyncLocalCluster.snapshot": ["create"],
    "AsyncCluster.end_faults": ["clear"],
    "AsyncCluster.snapshot": ["create"],
    "MemberMethods.is_running": ["_is_running"],
    "MemberMethods.is_paused": ["_is_paused"],
    "MemberMethods.pause": ["begin_pause"],
    "MemberMethods.promote": ["_promote_one"],
    "MemberMethods.remove": ["_remove_one"],
    "AsyncMemberHandle.restart": ["_restart_one"],
    "AsyncMemberHandle.start": ["_start_one"],
}
"""What a method calls, unless that is a method with the same name."""

RENAMED = {
    "AsyncLocalCluster.run_operator": {"command": "operator"},
}
"""The parameters that have another name in the layer below."""

CONCRETE = {apiserver.KubeCluster: RealCluster, apiserver.AsyncKubeCluster: AsyncRealCluster}
"""A subclass of each abstract class that overrides none of its methods."""


class Recorder:
    """Builds substitutes for functions and objects, which record their calls.

    Attributes:
        calls: The name of each function that has run, and its arguments by the names of its parameters.
    """

    def __init__(self) -> None:
        self.calls: list[tuple[str, dict[str, Any]]] = []

    def function(self, name: str, original: Callable[..., Any]) -> Callable[..., Any]:
        def record(*arguments: Any, **options: Any) -> Any:
            self.calls.append((name, name_arguments(original, arguments, options)))
            return MagicMock()

        async def record_when_awaited(*arguments: Any, **options: Any) -> Any:
            return record(*arguments, **options)

        return record_when_awaited if inspect.iscoroutinefunction(original) else record

    def instance(self, cls: type) -> Any:
        substitute = MagicMock()
        for name, method in list_methods(cls).items():
            setattr(substitute, name, self.function(name, method.__get__(substitute)))
        return substitute


def name_arguments(function: Callable[..., Any], arguments: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
    """Returns the arguments of a call by the names of their parameters. Raises TypeError if they do not fit."""
    signature = inspect.signature(function)
    signature.bind(*arguments, **options)
    return {**signature.bind_partial(*arguments).arguments, **options}


def finish(result: Any) -> Any:
    return asyncio.run(result) if inspect.iscoroutine(result) else result


def assemble(cls: type, **attributes: Any) -> Any:
    """Returns an instance with these attributes. Its constructor would build a real backend."""
    instance: Any = object.__new__(CONCRETE.get(cls, cls))
    vars(instance).update(attributes)
    return instance


def build_blocking(blocking: type, asynchronous: type, recorder: Recorder) -> Any:
    """Returns an instance of a blocking class whose asynchronous form only records."""
    thread = MagicMock(run=lambda function, /, *arguments, **options: finish(function(*arguments, **options)))
    caller = BlockingCaller(thread)
    aio = recorder.instance(asynchronous)
    aio._environment = recorder.instance(ClientEnvironment)
    if hasattr(blocking, "aio"):
        return assemble(blocking, _caller=caller, _aio=aio)
    return blocking(caller, aio)


def build_asynchronous(cls: type, recorder: Recorder) -> Any:
    """Returns an instance of an asynchronous class whose backend only records."""
    caller = DirectCaller()
    recording = recorder.instance
    match cls:
        case apiserver.AsyncKubeCluster | apiserver.AsyncLocalCluster:
            backend = recording(LocalBackend)
            backend.objects = recording(ObjectCommands)
            backend.time = recording(ClusterTime)
            backend.timers = recording(VirtualClock)
            backend.reports = recording(Reports)
            backend.snapshots = recording(ClusterSnapshots)
            backend.planes = recording(Planes)
            backend.planes.current.builtin = AsyncMock()
            backend.api_server.service_addresses = recording(ServiceAddresses)
            backend.fleet = recording(Fleet)
            backend.clock = recording(VirtualClock)
            backend.fault_injector.faults = recording(ApiFaults)
            return assemble(
                cls,
                _caller=caller,
                _checks=MagicMock(),
                _environment=recording(ClientEnvironment),
                _local_backend=backend,
                _namespace=backend,
            )
        case kvcluster.AsyncCluster:
            return assemble(
                cls,
                _caller=caller,
                _clock=recording(VirtualClock),
                _faults=recording(LocalFaults),
                _request_faults=recording(RequestFaults),
                _shortcuts=recording(Shortcuts),
                _snapshots=recording(Snapshots),
            )
        case kvcluster.AsyncMemberHandle:
            cluster = MagicMock(_caller=caller, faults=recording(LocalFaults), _intercepted=recording(RequestFaults))
            for name in ("_is_running", "_is_paused", "_promote_one", "_remove_one", "_restart_one", "_start_one"):
                setattr(cluster, name, recorder.function(name, getattr(kvcluster.AsyncCluster, name).__get__(cluster)))
            return cls(cluster, "m0", is_role=False)
    arguments = {
        apiserver.AsyncNode: ["node-0", lambda: recording(NodeHandle)],
        apiserver.AsyncDevice: ["gpu-0", "", lambda: recording(DeviceHandle)],
        apiserver.AsyncPods: [lambda: recording(PodSelection), AsyncMock()],
        apiserver.AsyncOperator: [MagicMock(), recording(OperatorRunner)],
        apiserver.AsyncFault: [MagicMock(current=recording(FaultRule))],
        kvcluster.AsyncLastingFault: [AsyncMock()],
        apiserver.AsyncRequests: [lambda: recording(RequestLog)],
        kvcluster.AsyncRequests: [lambda: recording(StoreRequestLog)],
    }
    return cls(caller, *arguments[cls])


@pytest.fixture
def recorder(monkeypatch: pytest.MonkeyPatch) -> Recorder:
    """Also replaces the functions and classes that a method calls without going through its backend."""
    recorder = Recorder()
    called = [(kube_async, "Client"), (runner, "OperatorRunner"), (supervisor, "build_command")]
    for module, name in (*called, (commands, "execute"), (port_forward, "PortForward")):
        monkeypatch.setattr(module, name, recorder.function(name, getattr(module, name)))
    monkeypatch.setattr(local, "load_hook", lambda name: recorder.function(name, apiserver.LocalCluster.explore))
    monkeypatch.setattr(kube, "EnvBlock", lambda environment, account: None)
    monkeypatch.setattr(kube_async, "AsyncAccountBlock", lambda environment, open_account, calls: open_account())
    monkeypatch.setattr("webbrowser.open", lambda url: True)
    return recorder


def call_with_distinct_values(method: Callable[..., Any]) -> dict[str, Any]:
    """Calls a method, and returns the value that each parameter has got."""
    arguments = []
    options = {}
    for name, parameter in inspect.signature(method).parameters.items():
        if parameter.kind is parameter.VAR_POSITIONAL:
            arguments += [sentinel.first, sentinel.second]
        elif parameter.kind is parameter.VAR_KEYWORD:
            options.update(one_option=sentinel.one_option, another_option=sentinel.another_option)
        elif parameter.kind is parameter.KEYWORD_ONLY:
            options[name] = getattr(sentinel, name)
        else:
            arguments.append(getattr(sentinel, name))
    finish(method(*arguments, **options))
    return name_arguments(method, tuple(arguments), options)


def check_forwarding(instance: Any, name: str, recorder: Recorder) -> None:
    # Without its decorators, a method checks no types. So even each bool can have a value of its own.
    function = inspect.unwrap(getattr(type(instance), name))
    sent = call_with_distinct_values(function.__get__(instance))
    if function.__qualname__ in NOT_PASSED_ON:
        del sent[NOT_PASSED_ON[function.__qualname__]]

    targets = TARGETS.get(function.__qualname__, [name])
    calls = [(called, arguments) for called, arguments in recorder.calls if called in targets]
    assert [called for called, _ in calls] == targets

    received: dict[str, Any] = {}
    for _, arguments in calls:
        received.update(arguments)
    renamed = RENAMED.get(function.__qualname__, {})
    for parameter, value in sent.items():
        assert received.get(renamed.get(parameter, parameter)) == value, parameter


def list_cases(*, is_asynchronous: bool) -> list[Any]:
    cases = []
    for blocking, asynchronous in PAIRS:
        cls = asynchronous if is_asynchronous else blocking
        package = cls.__module__.partition(".")[0]
        for name, method in list_methods(blocking).items():
            label = f"{cls.__name__}.{name}"
            if name in LIFECYCLE and label not in NOT_LIFECYCLE:
                assert list(inspect.signature(method).parameters) == ["self"], label
            elif hasattr(cls, name) and label not in DO_THE_WORK:
                cases.append(pytest.param(cls, name, id=f"{package}.{label}"))
    return cases


@pytest.mark.parametrize(("cls", "name"), list_cases(is_asynchronous=False))
def test_a_blocking_method_passes_each_argument_to_its_asynchronous_form(cls: type, name: str, recorder: Recorder):
    check_forwarding(build_blocking(cls, dict(PAIRS)[cls], recorder), name, recorder)


@pytest.mark.parametrize(("cls", "name"), list_cases(is_asynchronous=True))
def test_an_asynchronous_method_passes_each_argument_to_the_backend(cls: type, name: str, recorder: Recorder):
    check_forwarding(build_asynchronous(cls, recorder), name, recorder)
