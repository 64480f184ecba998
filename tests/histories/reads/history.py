"""The record of a run: what the store changed, and what the informers received."""

from __future__ import annotations

import json
import zlib
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple

from tests.histories.history import Object

ADDED, MODIFIED, DELETED, BOOKMARK = "ADDED", "MODIFIED", "DELETED", "BOOKMARK"
LABEL = "color"
COLORS = ("red", "blue")
"""The values of the label, and of the fields that informers select by."""


class Resource(NamedTuple):
    """A resource that informers read.

    Attributes:
        api: The path of its group and version.
        prefix: The prefix of its keys in the store.
        namespaces: The namespaces to which an informer may confine itself.
        has_label: Whether the writers change the label.
        field: A selectable field that the writers change, or "".
    """

    plural: str
    api: str
    prefix: str
    namespaces: tuple[str, ...] = ()
    has_label: bool = False
    field: str = ""

    def path(self, namespace: str = "") -> str:
        if namespace:
            return f"{self.api}/namespaces/{namespace}/{self.plural}"
        return f"{self.api}/{self.plural}"

    def __repr__(self) -> str:
        return self.plural


NAMESPACES = ("default", "kube-public")
CONFIG_MAPS = Resource("configmaps", "/api/v1", "/registry/configmaps/", NAMESPACES, has_label=True)
EVENTS = Resource("events", "/api/v1", "/registry/events/", NAMESPACES, has_label=True, field="reason")
THINGS = Resource(
    "things", "/apis/example.com/v1", "/registry/example.com/things/", NAMESPACES, has_label=True, field="spec.color"
)
# One request changes several objects of each of the following resources.
LEASES = Resource("leases", "/apis/coordination.k8s.io/v1", "/registry/leases/", ("kube-node-lease",))
QUOTAS = Resource("resourcequotas", "/api/v1", "/registry/resourcequotas/", ("default",))
IP_ADDRESSES = Resource("ipaddresses", "/apis/networking.k8s.io/v1", "/registry/ipaddresses/")
RESOURCES = (CONFIG_MAPS, EVENTS, THINGS, LEASES, QUOTAS, IP_ADDRESSES)


class Item(NamedTuple):
    """One version of an object: what selectors read, and a checksum of its UID and contents."""

    namespace: str
    name: str
    revision: int
    label: str = ""
    field: str = ""
    checksum: int = 0

    @property
    def key(self) -> str:
        return f"{self.namespace}/{self.name}"


def item_of(resource: Resource, obj: Object, revision: int) -> Item:
    metadata = obj["metadata"]
    *parents, leaf = resource.field.split(".")
    parent = obj
    for name in parents:
        parent = parent.get(name, {})
    contents = [metadata.get("uid"), metadata.get("annotations"), obj.get("spec"), obj.get("status")]
    return Item(
        namespace=metadata.get("namespace", ""),
        name=metadata.get("name", ""),
        revision=revision,
        label=metadata.get("labels", {}).get(LABEL, ""),
        field=parent.get(leaf, ""),
        checksum=zlib.crc32(json.dumps(contents, sort_keys=True).encode()),
    )


class Change(NamedTuple):
    """An event of the store's watch, with all objects of the resource after it.

    `before` is None for a creation, and `after` for a deletion.
    """

    revision: int
    before: Item | None
    after: Item | None
    objects: tuple[Item, ...]


class Selector(NamedTuple):
    """The values that an object must have. An empty value selects every object."""

    namespace: str = ""
    label: str = ""
    field: str = ""

    def selects(self, item: Item) -> bool:
        return (
            self.namespace in ("", item.namespace) and self.label in ("", item.label) and self.field in ("", item.field)
        )


class ListKind(Enum):
    PLAIN = "a plain list"
    PAGED = "a list of several pages"
    ANY = "a list with resourceVersion=0"
    NOT_OLDER_THAN = "a list with NotOlderThan"
    EXACT = "a list with Exact"
    WATCH_LIST = "a watch-list"


class Event(NamedTuple):
    """An event of an API server's watch. The item of a bookmark has only a revision."""

    type: str
    item: Item


@dataclass
class Watch:
    """A watch that got status 200. `error` is the code of its ERROR event, or 0."""

    server: int
    after: int
    events: list[Event] = field(default_factory=list)
    error: int = 0

    @property
    def has_changes(self) -> bool:
        return any(event.type != BOOKMARK for event in self.events)


@dataclass
class Session:
    """A complete list, and the watches that followed it. Each watch resumed where the previous one ended.

    Attributes:
        required: The oldest revision that the list may have. For a consistent list, the store had it before the request.
        revisions: The resourceVersion of each page.
    """

    resource: Resource
    selector: Selector
    kind: ListKind
    server: int
    required: int
    revisions: list[int] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)
    watches: list[Watch] = field(default_factory=list)

    @property
    def position(self) -> int:
        """The resourceVersion from which the next watch resumes."""
        for watch in reversed(self.watches):
            if watch.events:
                return watch.events[-1].item.revision
        return self.revisions[0]

    def __str__(self) -> str:
        return f"{self.resource.plural}, {self.selector}: {self.kind.value} at {self.revisions} on server {self.server}"
