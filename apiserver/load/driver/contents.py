"""Turns the frames of a watch into the engine's events, and checks the contents of their objects. This module is pure.

The engine compares the name, the type, the resourceVersion and the stamp of an event with its write, and the metadata that
the server has set with the response to that write (`find_lineage`). Here the rest is checked:

- The object has every field that we wrote, with our value. The reference is a dry run of a create, so a field that the server
  drops or changes in every object does not count.
- Outside its spec and its status, the object has no further entries, such as a label that nobody has written.
- All watchers get the same object for the same resourceVersion.

The first two rules hold only as long as no other client has changed the object, which its managedFields show.
"""

from __future__ import annotations

import zlib
from functools import lru_cache
from typing import Any

import orjson

from apiserver.client import Object
from apiserver.load.driver.encodings import DecodeError, Encoding, revision_of
from apiserver.load.driver.objects import STAMP_ANNOTATION, RunObjects
from kvcluster.bench.driver import CREATE, DAMAGED, DELETE, FOREIGN, UPDATE, Event

VERBS = {"ADDED": CREATE, "MODIFIED": UPDATE, "DELETED": DELETE}
ORIGIN_FIELDS = ("uid", "creationTimestamp")
"""The metadata that stays the same for as long as an object exists."""
VERSION_FIELDS = (
    "generation",
    "generateName",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "finalizers",
    "ownerReferences",
    "managedFields",
)
"""The other metadata that we do not write."""
MAX_CACHED_FRAMES = 1024
"""For the frames that are not in the engine's cache: bookmarks, and initial events. An evicted frame is decoded again."""


class EventParser:
    """Parses the frames and the lists of one kind, for one group of clients.

    The engine calls `parse` once for all watchers that get the same bytes.

    Args:
        admitted: The server's response, in this encoding, to a dry run of `objects.build(0, 0)`.
    """

    def __init__(self, objects: RunObjects, encoding: Encoding, admitted: Object) -> None:
        self.decode_frame = lru_cache(MAX_CACHED_FRAMES)(encoding.decode_frame)
        self.decode_added_name = lru_cache(MAX_CACHED_FRAMES)(encoding.decode_added_name)
        self._encoding = encoding
        self._objects = objects
        self._admitted = admitted
        self._kept = _find_kept(objects.build(0, 0), admitted)
        self._entries = _list_entries(admitted)
        self._owned_fields = _find_owned_fields(admitted)
        self._checksums: dict[tuple[int, int, int], int] = {}

    def parse(self, frame: bytes) -> list[Event] | None:
        """Returns the event in a frame. Returns None for anything else, such as a bookmark or an error."""
        try:
            event_type, obj = self.decode_frame(frame)
            metadata = obj["metadata"]
            if event_type not in VERBS or _is_last_step_of_pod(event_type, obj):
                return None
            revision = revision_of(metadata)
        except DecodeError:
            return None
        verb = VERBS[event_type]
        name = str(metadata.get("name"))
        key = self._objects.find_key(name)
        if key is None:
            return [(revision, name, verb, FOREIGN, 0, 0, 0, 0)]

        checksum = zlib.crc32(orjson.dumps(obj, option=orjson.OPT_SORT_KEYS))
        is_same_for_all = self._checksums.setdefault((revision, key, verb), checksum) == checksum
        stamp = self._read_stamp(obj, key) if is_same_for_all else DAMAGED
        origin, version = find_lineage(metadata)
        if verb == DELETE and metadata.get("deletionTimestamp"):  # a graceful deletion changes the metadata
            version = 0
        return [(revision, key, verb, stamp, 0, 0, origin, version)]

    def parse_item(self, key: int, item: bytes) -> Event:
        """Returns an item of a list in the form of an event."""
        try:
            obj = self._encoding.decode_item(item, self._admitted["apiVersion"], self._admitted["kind"])
            return self._describe_listed(key, obj)
        except DecodeError:
            return (0, key, UPDATE, DAMAGED, 0, 0, 0, 0)

    def parse_initial_event(self, key: int, frame: bytes) -> Event:
        """Like `parse_item`, for an initial event of a watch-list."""
        try:
            return self._describe_listed(key, self._encoding.decode_frame(frame).object)
        except DecodeError:
            return (0, key, UPDATE, DAMAGED, 0, 0, 0, 0)

    def _describe_listed(self, key: int, obj: Object) -> Event:
        metadata = obj["metadata"]
        return (revision_of(metadata), key, UPDATE, self._read_stamp(obj, key), 0, 0, *find_lineage(metadata))

    def _read_stamp(self, obj: Object, key: int) -> int:
        if any(obj.get(name) != self._admitted.get(name) for name in ("apiVersion", "kind")):
            return DAMAGED
        try:
            return self._check(obj, key)
        except AttributeError, TypeError:  # a field has the wrong type
            return DAMAGED

    def _check(self, obj: Object, key: int) -> int:
        """Returns the stamp of one of our objects, DAMAGED, or FOREIGN if another client has removed the stamp."""
        metadata = obj["metadata"]
        is_namespaced = bool(self._admitted["metadata"].get("namespace"))
        if (metadata.get("namespace") or "") != (self._objects.namespace(key) if is_namespaced else ""):
            return DAMAGED
        written = (metadata.get("annotations") or {}).get(STAMP_ANNOTATION, "")
        stamp = int(written) if written.isascii() and written.isdigit() and len(written) < 20 else None
        if _find_owned_fields(obj) != self._owned_fields:
            return FOREIGN if stamp is None else stamp
        if stamp is None:
            return DAMAGED
        if not _matches(obj, self._objects.build(key, stamp), self._kept) or _list_entries(obj) != self._entries:
            return DAMAGED
        return stamp


def find_lineage(metadata: Object) -> tuple[int, int]:
    """Returns the origin and the version of an Event: checksums of ORIGIN_FIELDS and of VERSION_FIELDS, which are never 0."""

    def checksum(names: tuple[str, ...]) -> int:
        # Protobuf does not tell an empty field from an absent one.
        values = [metadata.get(name) or None for name in names]
        return zlib.crc32(orjson.dumps(values, option=orjson.OPT_SORT_KEYS)) + 1

    return checksum(ORIGIN_FIELDS), checksum(VERSION_FIELDS)


def _is_last_step_of_pod(event_type: str, obj: Object) -> bool:
    """Before a server deletes a pod, it sets the deletionTimestamp. That event belongs to the deletion, and is left out."""
    metadata = obj["metadata"]
    is_going = metadata.get("deletionGracePeriodSeconds") == 0 and not metadata.get("finalizers")
    return event_type == "MODIFIED" and obj.get("kind") == "Pod" and is_going


def _find_kept(sent: Any, admitted: Any) -> Any:
    """Returns which parts of `sent` the server has kept: a mapping of the kept children, or whether all of it was kept."""
    if sent == admitted and not isinstance(sent, dict | list):
        return True
    if isinstance(sent, dict) and isinstance(admitted, dict):
        children = [name for name in sent if name in admitted]
    elif isinstance(sent, list) and isinstance(admitted, list):
        children = list(range(min(len(sent), len(admitted))))
    else:
        return False
    kept = {child: _find_kept(sent[child], admitted[child]) for child in children}
    return {child: parts for child, parts in kept.items() if parts}


def _matches(actual: Any, sent: Any, kept: Any) -> bool:
    """Returns whether `actual` has the parts of `sent` that `kept` names."""
    if actual == sent:
        return True
    if kept is True:
        return False
    try:
        return all(_matches(actual[child], sent[child], parts) for child, parts in kept.items())
    except KeyError, IndexError:
        return False


def _list_entries(obj: Object) -> dict[str, set[str]]:
    """Returns the keys of the labels, of the annotations, and of each top-level field such as `data`."""
    metadata = obj["metadata"]
    entries = {"labels": set(metadata.get("labels") or ()), "annotations": set(metadata.get("annotations") or ())}
    for name, value in obj.items():
        if name not in ("metadata", "spec", "status"):
            entries[name] = set(value) if isinstance(value, dict) else set()
    return entries


def _find_owned_fields(obj: Object) -> list[Any]:
    """Returns who has written which fields. It changes if another client adds, changes or removes a field."""
    entries = obj["metadata"].get("managedFields") or ()
    return [(entry.get("manager"), entry.get("fieldsV1")) for entry in entries]
