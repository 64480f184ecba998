"""Finds out from a DNS response which name a program has looked up, and why that name has no address. Pure functions.

A resolver appends each of its search domains in turn. So one lookup of `db` is several queries, and most of them rightly fail.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.nodes.pods.hosts import DEFAULT_DOMAIN
from apiserver.objects.semantics.dns_records import list_records
from apiserver.objects.semantics.routing import View, find_service
from apiserver.testing.pod_network.links import name_object

AAAA = 28
"""The type of a query for an IPv6 address."""
_HEADER_BYTES = 12
_MAX_ALIASES = 8


def read_question(message: bytes) -> tuple[str, int]:
    """Returns the lower-case name without its final dot, and the type, of a valid DNS message (RFC 1035, section 4.1)."""
    labels, offset = [], _HEADER_BYTES
    while 0 < (size := message[offset]) < 64:
        labels.append(message[offset + 1 : offset + 1 + size])
        offset += 1 + size
    return b".".join(labels).decode("ascii", "replace").lower(), int.from_bytes(message[offset + 1 : offset + 3])


def list_spellings(queried: str, searches: Sequence[str]) -> list[str]:
    """Returns the names that a program may have written if its resolver sends this query, the shortest first."""
    shorter = [queried.removesuffix(f".{domain}") for domain in searches if queried.endswith(f".{domain}")]
    return [*sorted(shorter, key=len), queried]


def explain_lookup(view: View, name: str, searches: Sequence[str]) -> str:
    """Returns why a program finds no IPv4 address under a name; "" if it finds one."""
    candidates = [*(f"{name}.{domain}" for domain in searches), name]
    causes = [_explain_name(view, candidate) for candidate in candidates]
    if "" in causes:
        return ""
    if cause := next(filter(None, causes), None):
        return cause
    if "." not in name or name.endswith((".svc", f".{DEFAULT_DOMAIN}")):
        return "the name is unknown: there is no such Service"
    return "the name is unknown: there is no such Service, and a process reaches no host outside the cluster"


def _explain_name(view: View, name: str, aliases: int = _MAX_ALIASES) -> str | None:
    """Returns "" if an absolute name resolves, None if it has nothing to do with a Service, and otherwise the cause."""
    if not name.endswith(f".{DEFAULT_DOMAIN}"):
        return None
    labels = name.removesuffix(f".{DEFAULT_DOMAIN}").split(".")
    records = dict(list_records(view, labels) or ())
    if "A" in records or (records and records.keys().isdisjoint({"AAAA", "CNAME"})):
        return ""
    if len(labels) < 3 or labels[-1] != "svc" or (service := find_service(view, f"{labels[-2]}/{labels[-3]}")) is None:
        return None
    title = name_object("service", service)
    if "AAAA" in records:
        return f"{title} has only an IPv6 address, and the network of processes has no IPv6"
    if target := records.get("CNAME", "").removesuffix("."):
        cause = _explain_name(view, target, aliases - 1) if aliases else None
        return f"{title} is a name for {target}, which is not in the cluster" if cause is None else cause
    if inner := ".".join(labels[:-3]):
        return f"{title} has no ready endpoint with the name {inner}"
    return f"{title} is headless, and has no ready endpoint"
