"""A Griffe extension that completes the docstrings for the API reference.

`put = blocking(RemoteClient.put)` is an attribute to a static analysis. This extension replaces it with a copy of the method.
A docstring that ends with "See `Cluster.put`." is replaced by that of the named method.
Likewise, an `__init__` with `@with_arguments_of(AsyncCluster)` gets the parameters and the docstring of that class.
"""

from __future__ import annotations

import ast
import copy
import gc
import re
from collections.abc import Iterator
from typing import Any

import griffe

# Griffe keeps millions of objects. With the default threshold of 700, the collector took a third of the time to load them.
gc.set_threshold(50_000)

INTERNAL = (
    "apiserver.client.events.EventRecorder.build_first",
    "apiserver.client.informer.InformerFactory.adding_consumer",
    "apiserver.cluster.snapshots.ClusterSnapshot.clock",
    "apiserver.cluster.snapshots.ClusterSnapshot.down_nodes",
    "apiserver.cluster.snapshots.ClusterSnapshot.faults",
    "apiserver.cluster.snapshots.ClusterSnapshot.kubeconfig",
    "apiserver.cluster.snapshots.ClusterSnapshot.pod_rules",
    "apiserver.cluster.snapshots.ClusterSnapshot.server",
    "apiserver.cluster.snapshots.ClusterSnapshot.components",
    "apiserver.cluster.snapshots.ClusterSnapshot.store",
    "apiserver.cluster.snapshots.ClusterSnapshot.volume_files",
    "apiserver.controllers.controller.ControllerContext.resumption",
    "apiserver.controllers.manager.ControllerManager.resume",
    "apiserver.diagnosis.history.History.about",
    "apiserver.diagnosis.history.History.is_mentioned_in",
    "apiserver.scheduler.scheduler.Scheduler.is_watching",
    "apiserver.testing.commands.objects.ObjectCommands.reference",
    "apiserver.scheduler.scheduler.Scheduler.schedule_one",
    "apiserver.server.fault_injection.request_log.LoggedRequest.__init__",
    "apiserver.server.fault_injection.request_log.RequestLog.find_number",
    "apiserver.server.fault_injection.request_log.RequestLog.summary",
    "kvcluster.virtual_time.virtual_clock.VirtualClock.remaining_advance_s",
    "kvcluster.virtual_time.virtual_clock.VirtualClock.set_rate",
    "kvcluster.client.remote.RemoteClient.__init__",
    "kvcluster.client.sync.SyncClient.__init__",
    "kvcluster.client.sync.SyncNamespaced.__init__",
    "apiserver.scheduler.scheduler.Scheduler.explain_decision",
    "kvcluster.client.mirror.Mirror.__init__",
    "kvcluster.client.sync_mirror.SyncMirror.__init__",
    "kvcluster.cluster.in_process.aio.AsyncCluster.clock",
    "kvcluster.cluster.in_process.aio.AsyncCluster.faults",
    "kvcluster.cluster.in_process.aio.AsyncCluster.inspect_member",
    "kvcluster.cluster.in_process.aio.AsyncCluster.snapshots",
    "kvcluster.cluster.processes.cluster.ProcessCluster.faults",
    "kvcluster.cluster.in_process.request_log.LoggedRequest.__init__",
    "kvcluster.embedded.EmbeddedClient.__init__",
    "kvcluster.embedded.EmbeddedClient.move_watches",
    "kvcluster.embedded.EmbeddedClient.share_packed",
    "kvcluster.client.sync.SyncWatcher.__init__",
    "kvcluster.client.sync_holding.SyncSession.__init__",
    "kvcluster.client.sync_holding._SyncHeld.__init__",
    "kvcluster.harness.faults.handles.AsyncFault.__init__",
    "kvcluster.harness.faults.handles.AsyncLogHandle.__init__",
    "kvcluster.harness.faults.handles.AsyncRuleHandle.__init__",
    "kvcluster.harness.faults.handles.LogHandle.__init__",
    "kvcluster.harness.faults.handles.RuleHandle.__init__",
    "apiserver.testing.handles.nodes.AsyncDevice.__init__",
    "apiserver.testing.handles.nodes.AsyncNode.__init__",
    "apiserver.testing.handles.pods.AsyncPods.__init__",
    "apiserver.testing.handles.pods.AsyncRule.__init__",
    "apiserver.testing.handles.nodes.Device.__init__",
    "apiserver.testing.handles.nodes.Node.__init__",
    "apiserver.testing.handles.pods.Pods.__init__",
    "apiserver.testing.operator.handles.AsyncOperator.__init__",
    "apiserver.testing.operator.handles.Operator.__init__",
    "kvcluster.cluster.lasting_faults.AsyncLastingFault.__init__",
    "kvcluster.cluster.lasting_faults.LastingFault.__init__",
    "kvcluster.cluster.methods.ClusterMethods.faults",
    "kvcluster.cluster.member_handle.MemberMethods.__init__",
    "kvcluster.cluster.in_process.member_handles.MemberHandle.__init__",
)
"""Members of public classes that only our own packages use. The reference leaves them out."""


class BlockingMethods(griffe.Extension):
    """Resolves `blocking(...)`. A configuration field gets the help of its `Flag`, and an etcd error its message."""

    def __init__(self) -> None:
        self._wrappers: list[griffe.Attribute] = []

    def on_attribute_instance(self, *, node: Any, attr: griffe.Attribute, **_: Any) -> None:
        if isinstance(attr.value, griffe.ExprCall) and str(attr.value.function) == "blocking":
            self._wrappers.append(attr)
        elif attr.name == "message" and attr.path.startswith("kvcluster.errors.") and attr.parent.docstring is None:
            attr.parent.docstring = griffe.Docstring(f"The error `{attr.value}`.", parent=attr.parent)
        elif isinstance(node, ast.AnnAssign):
            for call in ast.walk(node.annotation):
                if isinstance(call, ast.Call) and ast.unparse(call.func) == "Flag":
                    attr.annotation = attr.annotation.slice.elements[0]
                    if attr.docstring is None and isinstance(call.args[0], ast.Constant):
                        attr.docstring = griffe.Docstring(call.args[0].value, parent=attr)

    def on_package(self, *, pkg: griffe.Module, **_: Any) -> None:
        for module in _list_modules(pkg):
            for member in module.members.values():
                if not member.is_alias and member.is_class:
                    _inherit_docstrings(member)
                    _forward_arguments(member)
                    _follow_references(member, pkg)
        wrappers, self._wrappers = self._wrappers, []
        for wrapper in wrappers:
            wrapper.parent.set_member(wrapper.name, _unwrap(wrapper, pkg.modules_collection))
        for path in INTERNAL:
            if path.startswith(f"{pkg.name}."):
                pkg.modules_collection.del_member(path)


def _list_modules(module: griffe.Module) -> Iterator[griffe.Module]:
    yield module
    for member in module.members.values():
        if not member.is_alias and member.is_module:
            yield from _list_modules(member)


def _inherit_docstrings(owner: griffe.Class) -> None:
    """Gives each override without a docstring the docstring of its base class, as `help` does."""
    for name, member in owner.members.items():
        if not member.is_alias and member.is_function and member.docstring is None and name != "__init__":
            inherited = (base.members[name].docstring for base in owner.mro() if name in base.members)
            member.docstring = next(filter(None, inherited), None)


def _follow_references(owner: griffe.Class, package: griffe.Module) -> None:
    """Gives each method whose docstring refers to another form of the method the full docstring of that form."""
    for name, member in owner.members.items():
        if member.is_alias or member.docstring is None:
            continue
        reference = re.search(rf"See `(\w+)\.{name}`\.$", member.docstring.value)
        if reference is not None and reference[1] in package.members:
            source = package[reference[1]].all_members[name].docstring
            member.docstring = griffe.Docstring(source.value, parent=member, parser=source.parser)


def _forward_arguments(owner: griffe.Class) -> None:
    """Resolves `@with_arguments_of(...)` on the `__init__` of a class."""
    init = owner.members.get("__init__")
    for decorator in init.decorators if init else ():
        if decorator.callable_path.endswith(".with_arguments_of"):
            source = owner.modules_collection[decorator.value.arguments[0].canonical_path]["__init__"]
            own = {parameter.name: parameter for parameter in init.parameters}  # they may have other defaults
            parameters = (own.get(parameter.name, parameter) for parameter in source.parameters)
            init.parameters = griffe.Parameters(*map(copy.copy, parameters))
            init.docstring = griffe.Docstring(source.docstring.value, parent=init, parser=source.docstring.parser)


def _unwrap(wrapper: griffe.Attribute, modules: griffe.ModulesCollection) -> griffe.Function:
    owner, _, name = wrapper.value.arguments[0].canonical_path.rpartition(".")
    method = modules[owner].all_members[name]
    _, *parameters = method.parameters
    function = griffe.Function(
        wrapper.name,
        parameters=griffe.Parameters(griffe.Parameter("self"), *map(copy.copy, parameters)),
        returns=method.returns,
        lineno=wrapper.lineno,
        endlineno=wrapper.endlineno,
    )
    if source := wrapper.docstring or method.docstring:
        function.docstring = griffe.Docstring(source.value, parent=function, parser=source.parser)
    return function
