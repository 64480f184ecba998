"""Tells the clients of an in-process store apart, for fault rules and for the request log.

A client has a name if it connects to a port of its own (`Cluster.url_for`), and a user if it authenticates. Both are added to
the metadata of a call when it arrives, as a proxy would add a header. So they outlast the connection and the token.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple

from kvcluster.wire import Methods, ServiceCall

# A header's name cannot contain a space, so no client can send these keys.
NAME_KEY = "kvcluster client"
USER_KEY = "kvcluster user"


class ClientIdentity(NamedTuple):
    """Who has made a call. A field is empty if it is unknown."""

    name: str
    user: str

    def __str__(self) -> str:
        if self.name and self.user:
            return f"{self.name} ({self.user})"
        return self.name or self.user


def identify(call: ServiceCall) -> ClientIdentity:
    """Returns the labels of a call."""
    return ClientIdentity(str(call.metadata.get(NAME_KEY, "")), str(call.metadata.get(USER_KEY, "")))


def add_label(call: Any, key: str, value: str) -> None:
    """Labels the call of a transport. Its metadata is replaced, because the calls of a connection share one mapping."""
    call.metadata = {**call.metadata, key: value}


def label_methods(methods: Methods, name: str) -> Methods:
    """Returns the method table for the port of a named client."""

    def handle(path: bytes, call: ServiceCall, *payload: bytes) -> Any:
        add_label(call, NAME_KEY, name)
        # Looked up for each call, because the table changes when a learner is promoted.
        return methods[path].handler(call, *payload)

    return {path: replace(method, handler=partial(handle, path)) for path, method in methods.items()}
