"""The admission chain: runs the plugins that mutate or deny objects before they are stored.

    mutate      changes the object, in plugin order; reinvoked once if a webhook or policy has changed it
    validate    checks the object after it has passed validation
    account     returns other objects that change with this one, such as quotas; all are stored in one transaction

Each step may deny the request by raising StatusError. A deletion can only be denied, not mutated. Upstream:
apiserver/pkg/admission.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol

from apiserver.errors import Cause, StatusError, forbidden
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Object
from apiserver.server.admission.options import DeleteOptions, WriteOptions
from kvcluster.timing.clock import Clock

CREATE = "CREATE"
UPDATE = "UPDATE"
DELETE = "DELETE"
CONNECT = "CONNECT"


class ObjectLister(Protocol):
    """Reads the server's other objects; registry.ServedResources implements it. `resource_name` is a
    Resource.full_name.
    """

    clock: Clock

    async def find_known(self, resource_name: str, namespace: str, name: str) -> Object | None: ...

    async def list_known(self, resource_name: str, namespace: str = "") -> list[Object]: ...

    async def list_newest(self, resource_name: str, namespace: str) -> list[Object]: ...

    def find_kind(self, api_version: str, kind: str) -> Resource | None: ...

    def versions_of(self, resource: Resource) -> Sequence[Resource]: ...

    async def convert(self, obj: Object, old: Resource, new: Resource) -> Object: ...


@dataclass(eq=False, slots=True)
class Attributes:
    """The attributes of an admission request.

    operation    CREATE, UPDATE, DELETE or CONNECT
    resource     in the version of `obj` and `old`
    subresource  such as "status"; "" for the object itself
    namespace    "" if the resource has none
    name         of the object; a step may set it, if `is_unnamed`
    obj          the object to be stored, which mutating steps change in place; None for DELETE. If its resource has
                 `shares_fields`, an update shares unchanged fields with `old`: such a step replaces its spec or status
    old          the stored object; None for CREATE
    objects      the other objects of the server
    options      who makes the request, and how
    asked        the resource in the version that the client requested
    is_unnamed   whether the server generates the name (generateName)
    """

    operation: str
    resource: Resource
    subresource: str
    namespace: str
    name: str
    obj: Any
    old: Object | None
    objects: ObjectLister
    options: WriteOptions | DeleteOptions
    asked: Resource
    is_unnamed: bool = False
    _home: Object | None = field(default=None, init=False)

    async def find_namespace(self) -> Object | None:
        """The namespace of the object, which is looked up once for all plugins; None if it does not exist."""
        if self._home is None:
            self._home = await self.objects.find_known("namespaces", "", self.namespace)
        return self._home


class Companion(NamedTuple):
    """Another object to store in the same transaction. obj: the changed object, with the resourceVersion of the stored one."""

    resource_name: str
    obj: Object


Step = Callable[[Attributes], Awaitable[Any]]


class Reinvoke(NamedTuple):
    """The reinvocation request that a mutating step may return.

    `step` replaces that step in the second pass. `is_needed` says that all steps must run again, because this one has
    changed the object.
    """

    step: Step
    is_needed: bool


async def mutate(steps: Sequence[Step], attributes: Attributes) -> None:
    """Runs the mutating steps, at most twice."""
    results = [await step(attributes) for step in steps]
    if any(results) and any(again is not None and again.is_needed for again in results):
        for step, again in zip(steps, results, strict=True):
            await (step if again is None else again.step)(attributes)


class PluginStep(NamedTuple):
    """A step of a plugin, and the requests that it is for.

    step        called with the Attributes of the request
    operations  such as (CREATE, UPDATE)
    resources   "pods", "pods/binding" or "ingresses.networking.k8s.io"; none = all, with their subresources
    concerns    (operation, resource, subresource) → whether the step is for them; replaces `resources`
    if_any      a resource, such as "limitranges"; the step is skipped while there are no such objects
    """

    step: Step
    operations: tuple[str, ...]
    resources: tuple[str, ...] = ()
    concerns: Callable[[str, Resource, str], bool] | None = None
    if_any: str = ""

    def is_for(self, operation: str, resource: Resource, subresource: str) -> bool:
        if operation not in self.operations:
            return False
        if self.concerns is not None:
            return self.concerns(operation, resource, subresource)
        name = f"{resource.full_name}/{subresource}" if subresource else resource.full_name
        return not self.resources or name in self.resources


class Plugin(NamedTuple):
    """An admission plugin: its steps for the mutate, validate and account phases.

    `name` is the upstream name, by which the plugin can be disabled. `account` steps may run several times, and return
    a list of Companions.
    """

    name: str
    mutate: tuple[PluginStep, ...] = ()
    validate: tuple[PluginStep, ...] = ()
    account: tuple[PluginStep, ...] = ()


class Steps(NamedTuple):
    mutate: tuple[Step, ...]
    validate: tuple[Step, ...]
    account: tuple[Step, ...]


class Chain(dict[tuple[str, Resource, str], Steps]):
    """The steps of all plugins, in order, for each (operation, resource, subresource). They are selected when first needed.

    lacks: whether a resource has no objects now. `clear` has to be called when its result or that of `concerns` changes.
    """

    def __init__(self, plugins: Iterable[Plugin], lacks: Callable[[str], bool] = lambda name: False) -> None:
        super().__init__()
        self._plugins = tuple(plugins)
        self._lacks = lacks

    def __missing__(self, key: tuple[str, Resource, str]) -> Steps:
        def select(phase: str) -> tuple[Step, ...]:
            steps = [each for plugin in self._plugins for each in getattr(plugin, phase)]
            return tuple(each.step for each in steps if each.is_for(*key) and not self._lacks(each.if_any))

        steps = self[key] = Steps(*map(select, Steps._fields))
        return steps


def reject(attributes: Attributes, why: str, causes: list[Cause] | None = None) -> StatusError:
    """403: `pods "x" is forbidden: why`. A name that may still change is omitted, so that retries get the same error."""
    name = attributes.obj["metadata"]["generateName"] if attributes.is_unnamed else attributes.name
    return forbidden(attributes.resource.group, attributes.resource.plural, name, why, causes)
