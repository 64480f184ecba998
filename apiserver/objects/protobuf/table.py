"""The fields of each protobuf message of the Kubernetes API, loaded lazily from a generated table.

`messages.json` is written by `make kinds`; do not edit it by hand. It has one message per line. A message has the
name of its type in apiserver.objects.kinds ("core.v1.Pod"), and a field has its JSON name:

    "core.v1.Probe": {"probeHandler": "1 inline core.v1.ProbeHandler",
                      "initialDelaySeconds": "2 int32?",
                      "terminationGracePeriodSeconds": "7 int64"}

A field has a number and a type. The type is a scalar (string, bytes, boolean, int32, int64, double), a type that JSON writes
differently (quantity, time, microtime, int-or-string, raw, wrapped, schema-or-…), the name of a message, a list `[T]`, or a map
`{T}` with string keys. `?`: Go always writes the field, and a zero value means that JSON leaves it out. `inline T`: in JSON the
fields of T are part of the outer object, in protobuf they are a message of their own; the field's name is not used.

Upstream: the generated.proto files of k8s.io/api.
"""

from __future__ import annotations

from functools import cache
from typing import NamedTuple

from apiserver.features import current_features
from apiserver.objects.meta import load_table


class WireField(NamedTuple):
    """A field of a protobuf message.

    Attributes:
        name: The field's name in JSON.
        drops_zero: Whether JSON omits a zero value (omitempty).
        inline: Whether JSON puts the type's fields into the outer object.
    """

    name: str
    number: int
    type: str
    drops_zero: bool
    inline: bool


def messages() -> dict[str, dict[str, str]]:
    """Returns the table of the current cluster's version: {message: {field: "number type"}}."""
    return _load_messages(current_features().version)


@cache
def _load_messages(version: str) -> dict[str, dict[str, str]]:
    return load_table("apiserver.objects.protobuf", "messages.json", "messages", version)


def has_message(name: str) -> bool:
    try:
        messages()[name]  # `in` would miss the beta messages, which the table derives on demand
    except KeyError:
        return False
    return True


def fields_of(name: str) -> tuple[WireField, ...]:
    """Returns the fields of a message. Raises KeyError if the message is not in the table."""
    return tuple(_field(field, entry) for field, entry in messages()[name].items())


def _field(name: str, entry: str) -> WireField:
    number, _, type_ = entry.partition(" ")
    inline = type_.startswith("inline ")
    drops_zero = type_.endswith("?")
    return WireField(name, int(number), type_.removeprefix("inline ").removesuffix("?"), drops_zero, inline)
