"""Each callback of the public API is checked when it is registered, and ordinary callbacks of any form pass."""

from __future__ import annotations

import functools
import inspect
import operator
from collections.abc import AsyncIterator, Callable
from typing import Any, get_args, get_origin
from unittest import mock

import pytest

import apiserver
import kvcluster
from apiserver import client, controllers, scheduler
from apiserver.controllers.clouds import Cloud, cloud_controllers
from apiserver.scheduler.runtime.plugin_checks import METHODS
from kvcluster import bench
from tests.architecture.test_arguments_integration import list_public_callables, read_hints
from tests.helpers.builders import workload

EXEMPT = {
    ("AsyncDevice", "find_device"): "Only the library creates it.",
    ("AsyncLastingFault", "end"): "Only the library creates it.",
    ("AsyncNode", "find_timeout_hint"): "Only the library creates it.",
    ("AsyncNode", "find_node"): "Only the library creates it.",
    ("AsyncPods", "find_pods"): "Only the library creates it.",
    ("AsyncPods", "flush_logs"): "Only the library creates it.",
    ("AsyncRequests", "find_log"): "Only the library creates it.",
    ("EmbeddedClient", "find"): "Only the library creates it.",
    ("Handle", "activate"): "Only the library creates it.",
    ("Handle", "allow"): "Only the library creates it.",
    ("Handle", "list_waiting"): "Only the library creates it.",
    ("Handle", "resolve"): "Only the library creates it.",
    ("NodeToStatus", "find"): "Only the library creates it.",
    ("NodeToStatus", "check"): "Only the library creates it.",
    ("call_later", "callback"): "It is on the hot path, and behaves like the method of asyncio.",
}


async def too_many(one: object, two: object, three: object, four: object, five: object) -> None:
    """No callback gets five arguments."""


def wrong(one: object, two: object, three: object, four: object, five: object) -> None:
    """No callback gets five arguments."""


@pytest.fixture
async def kube() -> AsyncIterator[apiserver.AsyncLocalCluster]:
    async with apiserver.AsyncLocalCluster(nodes=1) as cluster:
        yield cluster


def has_callable(hint: Any) -> bool:
    return get_origin(hint) is Callable or any(map(has_callable, get_args(hint)))


def list_registrations(kube: apiserver.AsyncLocalCluster) -> dict[tuple[str, str], Callable[[], Any]]:
    """Returns, for each function and parameter that takes a callback, a call that passes a wrong one."""
    api = kube.client()
    informer = client.Informer(api, "pods")
    queue: client.WorkQueue[str] = client.WorkQueue(client.LoopClock())
    plan, sweep = bench.Plan(workload="put"), bench.Sweep()
    unused: Any = None  # the callback is checked first
    return {
        ("wait", "until"): lambda: kube.wait("pod/absent", wrong, timeout_s=0),
        ("on_exec", "function"): lambda: kube.pods().on_exec(wrong),
        ("on_logs", "function"): lambda: kube.pods().on_logs(wrong),
        ("explore", "scenario"): lambda: apiserver.LocalCluster().explore(wrong, operator=["true"]),
        ("add_handler", "on_add"): lambda: informer.add_handler(on_add=wrong),
        ("add_handler", "on_update"): lambda: informer.add_handler(on_update=wrong),
        ("add_handler", "on_delete"): lambda: informer.add_handler(on_delete=wrong),
        ("add_handler", "on_change"): lambda: informer.add_handler(on_change=wrong),
        ("add_index", "function"): lambda: informer.store.add_index("node", wrong),
        ("Informer", "random"): lambda: client.Informer(api, "pods", random=wrong),
        ("run", "lead"): lambda: client.LeaderElector.run(unused, wrong),
        ("run", "handle"): lambda: queue.run(1, wrong, print),
        ("run", "report"): lambda: queue.run(1, mock.AsyncMock(), wrong),
        ("Scheduler", "gate"): lambda: scheduler.Scheduler(api, gate=wrong),
        ("ControllerManager", "gate"): lambda: controllers.ControllerManager(api, gate=wrong),
        ("ControllerManager", "signing"): lambda: controllers.ControllerManager(api, signing=wrong),
        ("ControllerManager", "sign_account_token"): lambda: controllers.ControllerManager(api, sign_account_token=wrong),
        ("ControllerManager", "others"): lambda: controllers.ControllerManager(api, others={"mine": wrong}),
        ("resume", "build"): lambda: controllers.ControllerManager(api, names=()).resume("mine", wrong, unused),
        ("run_stm", "transaction"): lambda: kvcluster.run_stm(unused, wrong),
        ("run_plan", "on_progress"): lambda: bench.run_plan(plan, wrong),
        ("run_on_dask", "on_progress"): lambda: bench.run_on_dask(plan, "", wrong),
        ("run_sweep", "on_step"): lambda: bench.run_sweep(plan, sweep, wrong),
        ("run_sweep", "run"): lambda: bench.run_sweep(plan, sweep, run=wrong),
        ("run_client_load", "on_progress"): lambda: apiserver.run_client_load(unused, on_progress=wrong),
        ("sweep_client_load", "on_step"): lambda: apiserver.sweep_client_load(unused, sweep, wrong),
        ("sweep_client_load", "on_progress"): lambda: apiserver.sweep_client_load(unused, sweep, on_progress=wrong),
    }  # fmt: skip


async def test_each_public_callback_is_checked(kube: apiserver.AsyncLocalCluster):
    parameters = set()
    for owner, method in list_public_callables():
        for parameter, hint in read_hints(getattr(owner, method) if method else owner):
            if has_callable(hint):
                parameters.add((method or owner.__name__, parameter))
    registrations = list_registrations(kube)
    assert parameters - EXEMPT.keys() == registrations.keys()
    for (_, parameter), register in registrations.items():
        with pytest.raises(
            TypeError, match=rf"^{parameter}\S* is called with \(.*\), but its parameters are \(one, two"
        ):
            result = register()
            if inspect.isawaitable(result):
                await result


@pytest.mark.parametrize("method", METHODS)
def test_each_method_of_a_scheduler_plugin_is_checked(method: str):
    members = {"name": "Mine", "score": lambda self, state, pod, node: 0, method: staticmethod(wrong)}
    if method in ("track", "reads", "filter_nodes", "score_nodes"):
        members["sign"] = lambda self, pod: 0
    if method == "filter_nodes":
        members["filter"] = lambda self, state, pod, node: scheduler.SUCCESS
    if method == "queueing_hint":
        members["events"] = ["configmaps/Add"]
    profile = scheduler.ProfileConfig(disabled=("DefaultBinder",) if method == "bind" else ())
    with pytest.raises(scheduler.PluginError, match=f"plugin Mine has a method '{method}', which is called with"):
        scheduler.check_config(scheduler.SchedulerConfig((profile,), plugins=[type("Mine", (), members)]))


def test_a_queueing_hint_needs_only_the_parameters_for_its_own_events():
    class Mine:
        name = "Mine"
        events = ["Node/Update", "configmaps/Add", "configmaps/Delete"]

        def filter(self, state, pod, node): ...
        def queueing_hint(self, event, obj): ...

    scheduler.check_config(scheduler.SchedulerConfig(plugins=[Mine]))
    Mine.events.append("configmaps/Update")
    with pytest.raises(scheduler.PluginError, match=r"is called with \(event, old, new\)"):
        scheduler.check_config(scheduler.SchedulerConfig(plugins=[Mine]))


@pytest.mark.parametrize(
    "method", [name for name in vars(Cloud) if inspect.iscoroutinefunction(getattr(Cloud, name, None))]
)
def test_each_method_of_a_cloud_is_checked(method: str):
    cloud_controllers(type("Garage", (Cloud,), {})())
    with pytest.raises(TypeError, match=f"Garage.{method} is called with"):
        cloud_controllers(type("Garage", (Cloud,), {method: staticmethod(too_many)})())


@pytest.mark.parametrize(
    ("base", "members", "message"),
    [
        (controllers.Controller, {"reconcile": too_many}, r"Mine.reconcile is called with \(key\)"),
        (controllers.ObjectController, {"reconcile_object": too_many}, r"Mine.reconcile_object is called with \(key, obj\)"),
        (controllers.Controller, {"__init__": wrong}, r"Mine is called with \(context\)"),
    ],
)  # fmt: skip
def test_a_cluster_does_not_start_with_a_wrong_controller(base: type, members: dict[str, Any], message: str):
    controller = type("Mine", (base,), {"resource": "pods", **members})
    with pytest.raises(TypeError, match=message), apiserver.LocalCluster(nodes=0, controllers=[controller]):
        pass


@pytest.mark.pure
def test_the_built_in_components_do_not_pay_for_the_check():
    """`inspect.signature` takes as long as tens of the quick checks, and each test has a new cluster."""
    spy = mock.patch.object(inspect, "signature", wraps=inspect.signature)
    with spy as signature, apiserver.LocalCluster(nodes=1) as kube:
        kube.apply(workload("Deployment", namespace=None, image="nginx:1"))
        kube.wait("deployment/web", "Available")
    assert [call for call in signature.call_args_list if call.kwargs == {"follow_wrapped": False}] == []


class Recorder:
    def __call__(self, obj: object) -> None: ...
    def record(self, obj: object) -> None: ...
    @classmethod
    def count(cls, obj: object) -> None: ...


class AsyncRecorder:
    async def __call__(self, obj: object) -> None: ...


@mock.patch("os.getcwd")
def patched(obj: object, getcwd: mock.Mock) -> None:
    """Its decorator adds an argument."""


def plain(obj: object) -> None: ...


def generator(obj: object) -> Any:
    yield obj


def test_ordinary_callbacks_pass():
    informer = client.Informer(mock.Mock(), "pods")
    callbacks = [
        plain, patched, lambda obj, extra=1: None, lambda *arguments: None, lambda obj, *, extra=1, **options: None,
        Recorder(), Recorder().record, Recorder.count, functools.cache(plain), operator.itemgetter("kind"),
        functools.partial(wrong, 1, 2, 3, 4), functools.partial(wrong, two=2, three=3, four=4, five=5),
        print, len, dict, bool, [].append, set().add,
        mock.Mock(), mock.MagicMock(), mock.Mock(spec=plain), mock.MagicMock(spec=plain), mock.create_autospec(plain),
    ]  # fmt: skip
    for callback in callbacks:
        informer.add_handler(on_add=callback)
    informer.store.add_index("generated", generator)


@pytest.mark.parametrize(
    ("callback", "message"),
    [
        (lambda: None, r"on_add is called with \(obj\), but its parameters are \(\): too many positional arguments"),
        (lambda obj, *, extra: None, "missing a required .*argument: 'extra'"),
        (lambda obj, other, *more: None, "missing a required argument: 'other'"),
        ([].clear, "too many positional arguments"),
        (Recorder.record, r"its parameters are \(self, obj\)"),
        (functools.partial(plain, {}), "too many positional arguments"),
        (AsyncRecorder(), "must not be defined with `async def`"),
        (functools.partial(too_many, 1, 2, 3, 4), "must not be defined with `async def`"),
        (mock.AsyncMock(), "must not be defined with `async def`"),
        (generator, "must not be a generator function"),
        ("plain", "must be a function"),
    ],
)
def test_a_mistake_is_explained(callback: Any, message: str):
    with pytest.raises(TypeError, match=message):
        client.Informer(mock.Mock(), "pods").add_handler(on_add=callback)
