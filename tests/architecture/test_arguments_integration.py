"""No public callable of either package ignores a wrong list, choice or name.

The cases are generated from the signatures of everything in the API reference, so a new parameter is tested without a change
here. Each case makes one argument wrong, and expects an error that names the parameter or the wrong value.
"""

from __future__ import annotations

import enum
import inspect
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from importlib import import_module
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, ForwardRef, Literal, NamedTuple, Protocol, Union, Unpack, get_args, get_origin

import apiserver
import kvcluster
from apiserver import client, controllers, explore, scheduler
from kvcluster import bench, raft
from kvcluster.client import sync
from kvcluster.support.configuration.argument_types import CONTAINERS
from tests.evidence.all_records import RECORDS

ROOT = Path(__file__).resolve().parents[2]
WRONG = "Nope"

KNOWN_NAMES = {
    "controllers", "disabled", "disabled_admission", "disabled_tolerances",
    "enabled_admission", "exclude", "feature_gates", "incidents", "member", "names", "runtime_config",
}  # fmt: skip
"""The parameters that take names from a known set, although their annotation only says `str`.

Two are missing on purpose. kube-apiserver accepts any of the `address_types`. etcd knows `cipher_suites` that OpenSSL lacks,
so only a list without any supported suite is an error.
"""

EXEMPT = {
    "Only the library creates these records: they are results, or the input of a plugin.": {
        explore.Alarm, explore.Check, apiserver.ClusterSnapshot, explore.Difference, explore.Exploration,
        explore.FieldCoverage, explore.LeftOut, explore.PlannedFault, explore.Run, controllers.ControllerContext,
        client.Discovery, client.ServedResource, client.WatchEvent, scheduler.AffinityTerm, scheduler.Placement,
        scheduler.Requirement, kvcluster.LoggedRequest, kvcluster.MemberInfo, kvcluster.MemberStatus, kvcluster.Permission,
        kvcluster.Status, bench.Result, bench.Step, bench.WatchResult, raft.ProgressStatus, raft.Status,
        apiserver.ConnectionVerdict, apiserver.HistoryEntry, explore.Segment,
    },
    "These tuples are created on hot paths: for each message, and for each node that a plugin rejects.": {
        raft.Message, scheduler.Status,
    },
}  # fmt: skip
"""The classes whose constructors get no wrong values, by the reason."""


class Case(NamedTuple):
    """A wrong value for one parameter of a public class or function, or of one of the class's methods."""

    owner: Any
    method: str
    parameter: str
    value: Any

    def __str__(self) -> str:
        name = ".".join(filter(None, (self.owner.__name__, self.method)))
        return f"{name}({self.parameter}={self.value!r})"


# ---- the cases ----


def list_public_callables() -> Iterator[tuple[Any, str]]:
    """Yields each public function and class with "", and each class with the name of each of its public methods."""
    pages = "".join(path.read_text() for path in sorted(ROOT.glob("docs/api/*.md")))
    modules = [import_module(name) for name in re.findall(r"^::: (\S+)", pages, re.MULTILINE)]
    exports = [getattr(module, name) for module in modules for name in module.__all__]
    exempt = set().union(*EXEMPT.values())
    for owner in dict.fromkeys(filter(lambda export: inspect.isclass(export) or inspect.isfunction(export), exports)):
        is_protocol = inspect.isclass(owner) and Protocol in owner.__bases__
        if is_protocol or not owner.__module__.startswith(("apiserver", "kvcluster")):
            continue  # a protocol has no code of its own
        if owner not in exempt:
            yield owner, ""
        for name in dir(owner) if inspect.isclass(owner) else ():
            if not name.startswith("_") and hasattr(inspect.unwrap(getattr(owner, name)), "__globals__"):
                yield owner, name


def read_hints(function: Any) -> Iterator[tuple[str, Any]]:
    """Yields the name and the type of each parameter, including the keywords that a TypedDict describes."""
    source = function.__init__ if inspect.isclass(function) else function
    namespace = getattr(inspect.unwrap(source), "__globals__", None) or vars(sys.modules[function.__module__])
    try:
        parameters = inspect.signature(function).parameters
    except ValueError:  # an exception without arguments of its own
        return
    for name, parameter in parameters.items():
        hint = evaluate(parameter.annotation, namespace)
        if get_origin(hint) is Unpack:
            (keywords,) = get_args(hint)
            for keyword, annotation in keywords.__annotations__.items():
                yield keyword, evaluate(annotation, vars(sys.modules[annotation.__forward_module__]))
        else:
            yield name, hint


def evaluate(annotation: Any, namespace: dict[str, Any]) -> Any:
    """Returns the type that an annotation stands for. A name that only type checkers import is looked up in `apiserver`."""
    if isinstance(annotation, ForwardRef):
        annotation = annotation.__forward_arg__
    missing: dict[str, Any] = {}
    while isinstance(annotation, str):
        try:
            annotation = eval(annotation, namespace, missing)
        except NameError as error:
            missing[error.name] = getattr(apiserver, error.name, list)
    return annotation


def list_alternatives(hint: Any) -> list[Any]:
    if get_origin(hint) is Annotated:
        return list_alternatives(get_args(hint)[0])
    if get_origin(hint) in (Union, UnionType):
        return [alternative for member in get_args(hint) for alternative in list_alternatives(member)]
    return [hint]


def is_choice(hint: Any) -> bool:
    return get_origin(hint) is Literal or isinstance(hint, enum.EnumType)


def list_wrong_values(parameter: str, hint: Any) -> Iterator[Any]:
    alternatives = list_alternatives(hint)
    containers = [choice for choice in alternatives if get_origin(choice) in CONTAINERS]
    elements = [element for container in containers for element in list_alternatives(get_args(container)[0])]
    if str in elements or any(map(is_choice, elements)):
        if str not in alternatives:
            yield WRONG  # it would be taken for a list of letters
        if parameter in KNOWN_NAMES or str not in elements:
            yield (WRONG,)
    elif str in alternatives:
        if parameter in KNOWN_NAMES:
            yield WRONG
    elif any(map(is_choice, alternatives)):
        yield WRONG


def list_cases() -> Iterator[Case]:
    for owner, method in list_public_callables():
        for parameter, hint in read_hints(getattr(owner, method) if method else owner):
            for value in list_wrong_values(parameter, hint):
                yield Case(owner, method, parameter, value)


# ---- the calls ----

VALID = {
    "action": "compact", "at": 1, "command": ["true"], "document": {}, "id": 1, "key": b"a", "name": "web", "nodes": [],
    "obj": {"metadata": {"name": "web", "uid": "1"}}, "operand": 1, "patch": {}, "path": "/version",
    "pods": [], "reference": "namespace/default", "resource": "configmaps", "result": "==", "role": "admin", "sample": {},
    "target": "version", "url": "http://127.0.0.1:1", "workload": "put",
    "config": scheduler.SchedulerConfig(), "type": "READ",
}  # fmt: skip
"""Values for the required parameters, by name. The methods of the fixtures have theirs in their records."""
ALSO_NEEDED = {"range": {"key": b"a"}, "RangeOp": {"key": b"a"}, "DeleteOp": {"key": b"a"}}
"""Optional parameters without which a method fails for another reason."""
RECORDED_AS = {
    apiserver.KubeCluster: apiserver.LocalCluster, apiserver.AsyncKubeCluster: apiserver.LocalCluster,
    apiserver.AsyncLocalCluster: apiserver.LocalCluster, apiserver.AsyncPods: apiserver.Pods,
    kvcluster.AsyncCluster: kvcluster.Cluster, kvcluster.ProcessCluster: kvcluster.Cluster,
}  # fmt: skip
"""The classes whose methods have the arguments of another class, which has the records."""

USES: dict[type, Callable[[Any], Any]] = {
    apiserver.AccessConfig: lambda access: start(access=access),
    apiserver.ApiServerConfig: lambda server: start(server=server),
    apiserver.KubeletConfig: lambda kubelet: start(server=apiserver.ApiServerConfig(kubelets=kubelet)),
    scheduler.ExtenderConfig: lambda extender: scheduler.check_config(scheduler.SchedulerConfig(extenders=(extender,))),
    scheduler.ProfileConfig: lambda profile: scheduler.check_config(scheduler.SchedulerConfig((profile,))),
    scheduler.SchedulerConfig: scheduler.check_config,
    kvcluster.ServerConfig: kvcluster.Server,
    kvcluster.TlsFiles: lambda tls: listen(tls),
    kvcluster.Compare: lambda compare: transact([compare]),
    kvcluster.RangeOp: lambda operation: transact([], [operation]),
    kvcluster.Alarm: lambda alarm: arm(alarm),
    apiserver.User: lambda user: apiserver.AsyncLocalCluster().client(user),
    apiserver.LocalCluster: lambda kube: enter(kube),
    apiserver.AsyncLocalCluster: lambda kube: enter(kube),
}
"""What uses an object that was created without an error. A NamedTuple, for example, checks nothing by itself."""


async def enter(cluster: Any) -> None:
    async with cluster:
        pass


async def start(**arguments: Any) -> None:
    await enter(apiserver.AsyncLocalCluster(nodes=0, **arguments))


async def listen(tls: kvcluster.TlsFiles) -> None:
    async with kvcluster.AsyncCluster() as cluster:
        await cluster.listen(tls=tls)


async def transact(*arguments: Any) -> None:
    async with kvcluster.AsyncCluster() as cluster:
        await cluster.client().txn(*arguments)


async def arm(alarm: kvcluster.Alarm) -> None:
    async with kvcluster.AsyncCluster() as cluster:
        await cluster.client().arm(alarm)


async def create_instances(stack: AsyncExitStack, tmp_path: Path) -> list[Any]:
    """Returns an instance of each public class whose methods have cases."""
    kube = stack.enter_context(apiserver.LocalCluster(nodes=0))
    etcd = stack.enter_context(kvcluster.Cluster())
    async_kube = await stack.enter_async_context(apiserver.AsyncLocalCluster(nodes=0))
    async_etcd = await stack.enter_async_context(kvcluster.AsyncCluster(port=0))
    remote = await stack.enter_async_context(await kvcluster.connect(async_etcd.urls[0]))
    blocking = stack.enter_context(sync.connect(etcd.url))
    kube.add_node("node-0")
    return [
        kube.pods(), kube.aio.pods(),
        kube, kube.aio, kube.requests, async_kube, async_kube.requests, async_kube.client(),
        apiserver.ObjectCommands(async_kube.client()), client.HttpTransport(kube.url),
        etcd, etcd.aio, etcd.requests, etcd.aio.requests, async_etcd, async_etcd.client(),
        remote, kvcluster.Namespaced(remote, b"a/"),
        blocking, kvcluster.Namespaced(blocking, b"a/"), kvcluster.ProcessCluster(state_dir=tmp_path),
    ]  # fmt: skip


async def call(case: Case, instances: list[Any]) -> None:
    function = case.owner
    if case.method:
        (instance, *_) = (instance for instance in instances if isinstance(instance, case.owner))
        function = getattr(instance, case.method)
    valid = VALID | {"client": next(instance for instance in instances if isinstance(instance, client.Client))}
    record = RECORDS.get(getattr(RECORDED_AS.get(case.owner, case.owner), case.method, None))
    arguments = (record.arguments if record else {}) | {case.parameter: case.value}
    positional = []
    for name, parameter in inspect.signature(function).parameters.items():
        if parameter.kind is parameter.VAR_POSITIONAL:
            positional = [arguments.pop(name)] if name in arguments else []
        elif parameter.default is parameter.empty and parameter.kind is not parameter.VAR_KEYWORD:
            arguments.setdefault(name, valid.get(name, 0))
    arguments = ALSO_NEEDED.get(case.method or case.owner.__name__, {}) | arguments
    result = function(*positional, **arguments)
    if type(result) in USES:
        result = USES[type(result)](result)
    if inspect.isawaitable(result):
        await result


async def test_no_wrong_list_choice_or_name_is_ignored(tmp_path: Path):
    cases = list(list_cases())
    assert len(cases) > 190
    problems = []
    async with AsyncExitStack() as stack:
        instances = await create_instances(stack, tmp_path)
        for case in cases:
            try:
                await call(case, instances)
            except Exception as error:
                if isinstance(error, AttributeError | KeyError) or not re.search(
                    f"{WRONG}|{case.parameter}", str(error)
                ):
                    problems.append(f"{case}: the error does not explain the mistake: {error!r}")
            else:
                problems.append(f"{case}: no error")
    assert not problems, "\n".join(problems)
