"""The lines of the timeline about the control plane and the nodes' machines: kills, starts, elections and the quorum.

No object records these, so they come from comparing the responses of GET /kvcluster/members.
"""

from __future__ import annotations

from typing import Any

from apiserver.client import AnyObject
from apiserver.dashboard.status import STOPPABLE
from apiserver.diagnosis.activity import Activity

_VERBS = {"kill": "kills", "pause": "pauses", None: "starts"}
_DOWN = ("exited", "paused")


class Incidents:
    """Compares each report of the store with the earlier ones. The first report yields no line."""

    def __init__(self) -> None:
        self._stopped: dict[str, str] | None = None
        self._attributed: set[int] = set()  # the numbers of the requests that have had their line
        self._leader = ""
        self._has_quorum = True

    def find(self, store: AnyObject) -> list[dict[str, Any]]:
        """Returns the lines since the last report, with the fields of a change in events.py."""
        roles = {member["name"]: member["role"] for member in store.get("members", ())}
        if not roles:
            return []
        lines: list[tuple[str, Activity]] = []
        before = self._stopped

        # A member may also have been stopped without the control API.
        stopped = {name: "kill" if role == "exited" else "pause" for name, role in roles.items() if role in _DOWN}
        self._stopped = stopped = stopped | store.get("stopped", {})
        for name in {**(before or {}), **stopped}:
            if stopped.get(name) != (before or {}).get(name):
                verb, actor = _VERBS[stopped.get(name)], self._find_actor(store, name, stopped.get(name, "start"))
                if name in (*roles, *STOPPABLE):
                    lines.append((name, Activity(actor, verb, name)))
                else:  # a node, or a device such as "node-0/gpu-1"
                    lines.append((f"Node/{name.partition('/')[0]}", Activity(actor, verb, f"node/{name}")))

        has_quorum = not store.get("lostQuorum")
        if has_quorum != self._has_quorum and not store.get("mayBeSlow"):
            self._has_quorum = has_quorum
            lines.append(("store", Activity("store", "regains" if has_quorum else "loses", "its quorum")))

        leader = next((name for name, role in roles.items() if role == "leader"), self._leader)
        if leader != self._leader:
            self._leader = leader
            lines.append((leader, Activity("store", "elects", leader, "as its leader")))

        if before is None:
            self._attributed |= {request["number"] for request in store.get("requests", {}).values()}
            return []
        shown = {"members": [{"name": name, "role": role} for name, role in roles.items()], "stopped": stopped}
        return [
            {**line._asdict(), "actor": line.actor_label, "key": key, "path": [], "store": shown} for key, line in lines
        ]

    def _find_actor(self, store: AnyObject, name: str, verb: str) -> str:
        """Returns who requested a change through the control API; "" if it had another cause, such as a signal."""
        request = store.get("requests", {}).get(name)
        if request is None or request["verb"] != verb or request["number"] in self._attributed:
            return ""
        self._attributed.add(request["number"])
        return str(request["client"])
