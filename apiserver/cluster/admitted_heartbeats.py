"""Decides whether admission would treat a node's next heartbeat as it has treated the last one.

A heartbeat is *repeatable* if it was stored, has changed only timestamps, and admission has done none of these for it:

    called a webhook, or asked the authorizer        their answers can change at any time
    mutated the object                               the result may differ at each heartbeat
    evaluated an expression that may read a time     it may pass now and fail in an hour

It stays repeatable until an input of admission changes: the webhooks, policies or bindings, an object that a binding may select
as its parameter, the Namespace of the Leases, or the Node or Lease itself. See docs/decisions/0061-skipping-idle-work.md.
"""

# ruff: noqa: PLC0415 - CEL is slow to load

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, NamedTuple

from apiserver.server.admission import UPDATE, AdmissionTrace, Attributes, WriteOptions
from apiserver.server.auth import LOOPBACK_USER
from kvcluster.client import Event

if TYPE_CHECKING:
    from apiserver.objects.kinds.resource import Resource
    from apiserver.objects.meta.cel.nodes import Expr
    from apiserver.server.http import RequestInfo
    from apiserver.server.registry import Registry
    from apiserver.server.storage import Stored

HEARTBEAT_RESOURCES = ("nodes", "leases")
_CHANGING_FIELDS = ("renewTime", "lastHeartbeatTime", "resourceVersion", "managedFields")
"""The fields that differ from one heartbeat to the next."""
_STRING_MAPS = ("labels", "annotations", "data")
"""Maps that policies often read with computed keys, and that cannot contain those fields."""


class _Heartbeat(NamedTuple):
    subresource: str
    before: Stored
    trace: AdmissionTrace


class AdmittedHeartbeats:
    """What webhooks and policies have done with the last heartbeats of each node.

    Args:
        registry: The registry that admits the heartbeats. Call `start` to follow it, and pass its changes to `note_events`.
        on_change: Called when admission may treat a heartbeat differently than before.
    """

    def __init__(self, registry: Registry, on_change: Callable[[], None]) -> None:
        self._registry = registry
        self._on_change = on_change
        self._last: dict[bytes, _Heartbeat] = {}  # by the key in the store
        self._keys: dict[tuple[str, str, str], bytes] = {}  # by resource, namespace and name
        self._revisions: dict[bytes, int] = {}  # of the last event of each key in `_last`
        self._namespaces: set[str] = set()  # of the objects in `_last`
        self._parameters: set[tuple[str, str, str]] = set()  # as in AdmissionTrace

    def start(self) -> None:
        """Follows the updates, and the changes of webhooks and policies at the time when they take effect."""
        self._registry.update_tracers = dict.fromkeys(HEARTBEAT_RESOURCES, self._trace)
        self._registry.on_admission_changed = self.reset

    def reset(self) -> None:
        """Treats no heartbeat as repeatable until it has passed admission again."""
        self._last.clear()
        self._keys.clear()
        self._revisions.clear()
        self._namespaces.clear()
        self._parameters.clear()
        self._on_change()

    def note_events(self, events: Sequence[Event]) -> None:
        """Notes changes in the store, also those between two calls of `advance`."""
        if self._last:
            for event in events:
                self._note_event(event)

    def _note_event(self, event: Event) -> None:
        resource = self._registry.find_stored(event.kv.key)
        if resource is None:
            return
        heartbeat = self._last.get(event.kv.key)
        if self._is_input(resource, event.kv.key) or (heartbeat is not None and event.is_delete):
            self.reset()
        elif heartbeat is not None:
            self._revisions[event.kv.key] = event.kv.mod_revision
            stored = heartbeat.trace.stored
            if stored is not None and stored.revision < event.kv.mod_revision:
                self._on_change()

    def _is_input(self, resource: Resource, key: bytes) -> bool:
        """Returns whether admission may have read the object with this key in the store for a heartbeat."""
        *_, parent, name = key.decode(errors="replace").split("/")
        if resource.full_name == "namespaces" and name in self._namespaces:
            return True
        prefix, namespace = resource.storage_prefix, parent if resource.namespaced else ""
        return (prefix, namespace, name) in self._parameters or (prefix, namespace, "") in self._parameters

    def is_repeatable(self, written: RequestInfo) -> bool:
        """Returns whether this request is a heartbeat that would pass admission without any effect."""
        key = self._keys.get((written.resource, written.namespace, written.name))
        if key is None:
            return False
        subresource, before, trace = self._last[key]
        stored = trace.stored
        if subresource != written.subresource or stored is None or stored.revision < self._revisions.get(key, 0):
            return False
        if trace.has_asked_outside or trace.is_patched or any(map(may_read_changing_fields, trace.expressions)):
            return False
        # The next heartbeat must look the same to a policy that compares `object` with `oldObject`.
        return stored.revision != before.revision and _remove_changing(stored.obj) == _remove_changing(before.obj)

    def _trace(self, attributes: Attributes, before: Stored) -> AdmissionTrace | None:
        """Registers a heartbeat before its admission, so that a change during the admission resets it too."""
        resource, options = attributes.resource, attributes.options
        if resource.is_custom or options.dry_run or not options.is_admitted:
            return None
        assert isinstance(options, WriteOptions)
        is_from_node = options.user.name == LOOPBACK_USER.name and options.manager == "kubelet"
        if not is_from_node or not self._registry.may_be_reviewed(UPDATE, resource, attributes.subresource):
            return None
        trace = AdmissionTrace(self._parameters)
        self._namespaces.add(attributes.namespace)
        self._keys[resource.plural, attributes.namespace, attributes.name] = before.key
        self._last[before.key] = _Heartbeat(attributes.subresource, before, trace)
        return trace


def _remove_changing(value: Any) -> Any:
    if isinstance(value, list):
        return [_remove_changing(item) for item in value]
    if isinstance(value, dict):
        return {name: _remove_changing(field) for name, field in value.items() if name not in _CHANGING_FIELDS}
    return value


@lru_cache(maxsize=1024)
def may_read_changing_fields(expression: str) -> bool:
    """Returns whether a CEL expression may read a field that each heartbeat changes. In case of doubt, it returns True."""
    from apiserver.objects.meta.cel import CompileError
    from apiserver.objects.meta.cel.parser import parse

    if any(name in expression for name in _CHANGING_FIELDS):
        return True
    try:
        pending = [parse(expression, allow_bind=True)]
    except CompileError:
        return True
    while pending:
        node = pending.pop()
        if _reads_unnamed_fields(node):
            return True
        pending += node.children
    return False


def _reads_unnamed_fields(node: Expr) -> bool:
    """Returns whether a node is like `spec[key]`, `spec.all(key, value, ...)` or `'%s'.format([spec])`."""
    from apiserver.objects.meta.cel.nodes import INDEXING, Call, Fold, Literal, Select

    if isinstance(node, Literal):
        return node.value in _CHANGING_FIELDS  # escapes can hide the name in the text of the expression
    if isinstance(node, Call) and node.name in INDEXING and not isinstance(node.children[1], Literal):
        source = node.children[0]
    elif isinstance(node, Fold) and len(node.names) > 1:
        source = node.source
    else:
        return isinstance(node, Call) and node.name == "format"
    return not (isinstance(source, Select) and source.name in _STRING_MAPS)
