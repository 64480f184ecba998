"""Tells a virtual clock about the writes to objects (progress.py), and about the requests of outside clients (parking.py)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from apiserver.server.fault_injection.activity import LEASE_GROUP
from apiserver.server.http import Request, is_builtin_component
from apiserver.server.registry import TOUCHED_KEY
from kvcluster.client import Event
from kvcluster.virtual_time.virtual_clock import VirtualClock

if TYPE_CHECKING:
    from apiserver.server import ApiServer

_EVENTS = b"/registry/events/"
_LEASES = b"/registry/leases/"
_NODES = b"/registry/minions/"
_HEARTBEAT_FIELDS = re.compile(rb'"(?:lastHeartbeatTime|time)":"\d{4}-[\d:T-]+Z"')
"""What each status report changes in a stored Node; `time` is in managedFields. Decoding each Node would cost far more."""
_RENEWAL_VERBS = ("get", "update", "patch")
"""A leader renews its Lease with these requests, and a standby polls it."""


class ClockReporter:
    """Reports on one API server, from its construction on. Events, renewals of Leases and heartbeats of Nodes are no work."""

    def __init__(self, server: ApiServer, clock: VirtualClock) -> None:
        self._registry = server.registry
        self._activity = clock.loop.clock_records.activity
        self._parking = clock.loop.clock_records.parking
        self._node_hashes: dict[bytes, int] = {}  # by key, without the fields of a heartbeat
        self._activity.describe_object = self._describe_object
        server.registry.observe_changes(self._on_events, on_lost=lambda: None)
        if clock.mode != "real":
            server.pipeline.on_outside_request = self._on_outside_request

    def _on_outside_request(self, request: Request) -> None:
        """The client may be waiting for a brief step or a deadline, as `kubectl wait` does."""
        is_renewal = request.info.group == LEASE_GROUP and request.info.verb in _RENEWAL_VERBS
        if not is_renewal:
            self._parking.end()
            self._parking.has_client_asked = True

    def _on_events(self, events: Sequence[Event]) -> None:
        for event in events:
            kv = event.kv
            if kv.key.startswith(_EVENTS) or kv.key == TOUCHED_KEY:
                continue
            if kv.key.startswith(_NODES) and not self._record_node(event):
                continue
            if event.is_delete:
                self._activity.on_write(kv.key, "delete", kv.mod_revision)
            elif kv.version == 1:
                self._activity.on_write(kv.key, "create", kv.mod_revision)
            elif not kv.key.startswith(_LEASES):
                self._activity.on_write(kv.key, "update", kv.mod_revision)

    def _record_node(self, event: Event) -> bool:
        """Records a write to a Node, and returns whether it has changed more than a heartbeat does."""
        key = event.kv.key
        previous_hash = self._node_hashes.pop(key, None)
        if event.is_delete:
            return True
        self._node_hashes[key] = hash(_HEARTBEAT_FIELDS.sub(b"", event.kv.value))
        return self._node_hashes[key] != previous_hash

    def _describe_object(self, key: bytes, revisions: Iterable[int]) -> tuple[str, list[str]]:
        """Returns a name such as "Deployment default/web", and the authors of the writes that the server still knows."""
        name = key.decode(errors="replace")
        if (resource := self._registry.find_stored(key)) is not None:
            name = f"{resource.kind} {name.removeprefix(resource.storage_prefix).lstrip('/')}"

        authors: dict[str, None] = {}
        for revision in revisions:
            if (write := self._registry.writers.find(revision)) is None:
                continue
            _, author = write
            if is_builtin_component(author.user_agent) and author.user_agent.count("/") > 1:
                authors[author.user_agent.rpartition("/")[2]] = None  # such as deployment-controller
            else:
                authors[author.manager or author.user_agent.partition("/")[0] or author.user or "kube-apiserver"] = None
        return name, list(authors)
