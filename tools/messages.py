"""Derives the protobuf messages of the Kubernetes API from the Go types in kubectl.

kubectl has no types of apiextensions and apiregistration, so kinds.toml lists those messages.
apiserver/objects/protobuf/table.py describes the output format.
"""

from __future__ import annotations

import re

from go_types import MAP, POINTER, SLICE, STRUCT, GoBinary, GoType

PACKAGE = re.compile(r"k8s\.io/(?:api|apimachinery/pkg/apis)/(\w+)/(v\w+)")
SPECIAL = {
    "resource.Quantity": "quantity",
    "intstr.IntOrString": "int-or-string",
    "v1.Time": "time",
    "v1.MicroTime": "microtime",
    "v1.FieldsV1": "raw",
    "runtime.RawExtension": "raw",
    "[]uint8": "bytes",
}
SCALARS = {1: "boolean", 5: "int32", 6: "int64", 14: "double", 24: "string"}  # by Go's reflect.Kind

Messages = dict[str, dict[str, str]]


def message_name(type_: GoType) -> str:
    """Returns the message name, such as "core.v1.Pod" for Pod in k8s.io/api/core/v1, or "" if it is no API type."""
    found = PACKAGE.fullmatch(type_.package)
    return f"{found[1]}.{found[2]}.{type_.name.rpartition('.')[2]}" if found else ""


class GoMessages:
    """The protobuf messages that a Go binary's types declare.

    Attributes:
        messages: {message: {field: "number type"}}.
        present: The fields of each message that JSON always has: structs, and fields without omitempty. A pointer is
            written `*name`.
        go_names: {message: {field: Go type name}}, for strings, lists and maps of a named type, such as v1.Protocol.
    """

    def __init__(self, binary: GoBinary) -> None:
        self._binary = binary
        self.messages: Messages = {}
        self.present: dict[str, list[str]] = {}
        self.go_names: Messages = {}
        for type_ in binary.structs():
            if message_name(type_) and type_.name not in SPECIAL:
                self._add(message_name(type_), type_)
        self.messages = self._stable()

    def _stable(self) -> Messages:
        """Returns the messages of stable API versions, and the messages of any version that they contain."""
        found: Messages = {}
        pending = [name for name in self.messages if re.search(r"\.v\d+\.", name)]
        while pending:
            name = pending.pop()
            if name in self.messages and name not in found:
                found[name] = self.messages[name]
                pending += re.findall(r"\w+\.v\w+\.\w+", " ".join(found[name].values()))
        return found

    def _add(self, message: str, type_: GoType) -> None:
        fields: list[tuple[int, str, str]] = []
        present = []
        for go_name, tag, address in type_.fields:
            wire = re.search(r'protobuf:"\w+,(\d+)', tag)
            if wire is None:
                continue
            name, *options = (re.search(r'json:"([^"]*)"', tag) or ["", ""])[1].split(",")
            type_spec = self._type_spec(address)
            field = self._binary.type_at(address)
            assert field is not None
            if not name:
                name = go_name[0].lower() + go_name[1:]
                type_spec = f"inline {type_spec}" if field.kind == STRUCT else type_spec
            elif "omitzero" not in options and (field.kind == STRUCT or "omitempty" not in options):
                present.append(f"*{name}" if field.kind == POINTER else name)
            elif field.kind != POINTER and type_spec in {*SCALARS.values(), "bytes"}:
                type_spec += "?"
            while field.kind == POINTER:
                field = self._binary.type_at(field.elem) or field
            has_named_keys = re.match(r"map\[\w+\.", field.name) is not None
            is_plain = not re.search(r"\w+\.v\w+\.|bytes|raw", type_spec)
            if field.kind != STRUCT and "." in field.name and (is_plain or has_named_keys):
                self.go_names.setdefault(message, {})[name] = field.name
            fields.append((int(wire[1]), name, type_spec))
        if type_.fields and not fields:
            return  # the type is never serialized as protobuf
        self.messages[message] = {name: f"{number} {type_spec}" for number, name, type_spec in sorted(fields)}
        self.present[message] = sorted(present)

    def _type_spec(self, address: int) -> str:
        type_ = self._binary.type_at(address)
        assert type_ is not None
        if type_.name in SPECIAL:
            return SPECIAL[type_.name]
        if type_.kind == POINTER:
            return self._type_spec(type_.elem)
        if type_.kind == SLICE and not type_.name.startswith("[]"):
            return "wrapped"  # a named slice type is a message with one repeated field
        if type_.kind in (SLICE, MAP):
            return ("[%s]" if type_.kind == SLICE else "{%s}") % self._type_spec(type_.elem)
        return SCALARS.get(type_.kind) or message_name(type_)
