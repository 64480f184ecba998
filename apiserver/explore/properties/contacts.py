"""Recognizes that an operator has tried to talk to one of its pods. They are simulated, so it may rightly be stuck."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from apiserver.explore.comparing.end_state import POD, SERVICE, EndState
from apiserver.explore.comparing.names import any_of
from apiserver.server.fault_injection import LoggedRequest

CONNECTING = ("exec", "attach", "portforward", "proxy")
"""The subresources through which a client reaches the process in a pod."""
_FAILURE = re.compile(
    r"(?i)refused|unreachable|no such host|no route|timed? ?out|(cannot|failed to) (connect|resolve)|dial tcp"
)


def find_contact(requests: Iterable[LoggedRequest], log: Iterable[str], state: EndState) -> str:
    """Returns the evidence in a few words; "" if there is none. A direct connection shows only in the operator's log."""
    if request := next((request for request in requests if request.subresource in CONNECTING), None):
        return request.resource_path
    addresses = re.compile(rf"(?<![\w.-]){any_of(_list_addresses(state))}(?![\w-])")
    return next((match[0] for line in log if _FAILURE.search(line) and (match := addresses.search(line))), "")


def _list_addresses(state: EndState) -> Iterator[str]:
    for name in state.written & state.objects.keys():
        obj = state.objects[name]
        if name.group_kind == SERVICE:
            yield f"{name.name}.{name.namespace}"
            yield from (address for address in obj["spec"].get("clusterIPs") or () if address != "None")
        elif name.group_kind == POD:
            yield from (entry["ip"] for entry in obj.get("status", {}).get("podIPs") or ())
