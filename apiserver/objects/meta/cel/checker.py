"""The CEL type checker: infers the type of each subexpression and the candidate overloads of each call.

The rules are those of cel-go with Kubernetes' settings: numbers of different types can be ordered, and all items of a list
literal have the same type.

Upstream: cel-go's package checker.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NoReturn

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import CompileError
from apiserver.objects.meta.cel.functions.declaring import Functions, Overload
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import (
    BOOL,
    BYTES,
    DOUBLE,
    DURATION,
    DYN,
    INT,
    LIST,
    MAP,
    NULL,
    OPTIONAL,
    STRING,
    TIMESTAMP,
    TYPE,
    UINT,
    CelType,
    StructType,
    fill,
    fits,
)
from apiserver.objects.meta.cel.values import class_type

TYPE_NAMES: dict[str, CelType] = {
    "bool": BOOL, "int": INT, "uint": UINT, "double": DOUBLE, "string": STRING, "bytes": BYTES, "null_type": NULL,
    "list": CelType(LIST, DYN), "map": CelType(MAP, DYN, DYN), "type": TYPE, "optional_type": CelType(OPTIONAL, DYN),
    TIMESTAMP.name: TIMESTAMP, DURATION.name: DURATION,
}  # fmt: skip

MAX_DOTS = 2
"""The number of dots in the longest name, google.protobuf.Timestamp."""

Structs = Callable[[str], StructType | None]


class Checker:
    """Type-checks one expression. `variables` maps names to types, and `structs` resolves the type of `Name{…}`."""

    def __init__(self, source: str, functions: Functions, variables: Mapping[str, CelType], structs: Structs) -> None:
        self._source = source
        self._functions = functions
        self._scope = dict(variables)
        self._structs = structs
        self.errors: list[CompileError] = []

    def check(self, node: Expr) -> CelType:
        """Sets the types of a node and all nodes in it, by the method for its class, such as `_literal`.

        Appends errors to `errors`. An invalid node can have any type, so that it causes no further errors.
        """
        try:
            node.type = getattr(self, f"_{node.__class__.__name__.lower()}")(node)
        except CompileError as error:
            self.errors.append(error)
            node.type = DYN
        return node.type

    def _fail(self, node: Expr, message: str) -> NoReturn:
        raise CompileError(message, self._source, node.at)

    def _literal(self, node: nodes.Literal) -> CelType:
        return class_type(type(node.value))

    def _name(self, node: nodes.Name) -> CelType:
        found = self._scope.get(node.name)
        if found is not None:
            return found
        if node.name not in TYPE_NAMES:
            self._fail(node, f"undeclared reference to '{node.name}' (in container '')")
        return TYPE

    def _select(self, node: nodes.Select) -> CelType:
        path = dotted_name(node)
        if path in self._scope or path in TYPE_NAMES:  # "authorizer.requestResource", "google.protobuf.Timestamp"
            return self._scope.get(path, TYPE)
        target = self.check(node.target)
        is_optional = target.name == OPTIONAL
        if is_optional:
            target = target.parameters[0]
        if isinstance(target, StructType):
            field = target.find_field(node.name)
            if field is None:
                self._fail(node, f"undefined field '{node.name}'")
        elif target.name == MAP:
            field = target.parameters[1]
        elif target == DYN:
            field = DYN
        else:
            self._fail(node, f"type '{target}' does not support field selection")
        if node.is_test:
            return BOOL
        return CelType(OPTIONAL, field) if is_optional or node.is_optional else field

    def _call(self, node: nodes.Call) -> CelType:
        path = dotted_name(node.target) if node.target is not None else ""
        if path and path.partition(".")[0] not in self._scope and f"{path}.{node.name}" in self._functions:
            node.name, node.target = f"{path}.{node.name}", None
        operands = node.arguments if node.target is None else [node.target, *node.arguments]
        types = [self._mixed(operand) if node.name == "format" else self.check(operand) for operand in operands]
        declared = self._functions.get(node.name)
        if declared is None:
            self._fail(node, f"undeclared reference to '{node.name}' (in container '')")
        results: list[CelType] = []
        for overload in declared:
            if overload.is_method == (node.target is not None) and len(overload.parameters) == len(types):
                result = _match(overload, types)
                if result is not None:
                    node.overloads.append(overload)
                    results.append(result)
        if not results:
            shown = list(map(str, types))
            applied = f"{shown[0]}.({', '.join(shown[1:])})" if node.target is not None else f"({', '.join(shown)})"
            self._fail(node, f"found no matching overload for '{node.name}' applied to '{applied}'")
        return results[0] if all(result == results[0] for result in results) else DYN

    def _mixed(self, node: Expr) -> CelType:
        """Returns the type of an argument of `format`, whose list may have items of different types."""
        if not isinstance(node, nodes.Items):
            return self.check(node)
        for item, _ in node.items:
            self.check(item)
        return CelType(LIST, DYN)

    def _logic(self, node: nodes.Logic) -> CelType:
        types = [self.check(term) for term in node.terms]
        for term, found in zip(node.terms, types, strict=True):
            if found not in (BOOL, DYN):
                self._fail(term, f"expected type 'bool' but found '{found}'")
        return BOOL

    def _choice(self, node: nodes.Choice) -> CelType:
        types = [self.check(operand) for operand in (node.condition, node.yes, node.no)]
        result = _join(types[1], types[2])
        if result is None or types[0] not in (BOOL, DYN):
            applied = ", ".join(map(str, types))
            self._fail(node, f"found no matching overload for '_?_:_' applied to '({applied})'")
        return result

    def _common_type(self, operands: list[tuple[Expr, bool]]) -> CelType:
        """Returns the common type of the items of a literal, which are given as (item, whether it is optional)."""
        found: CelType | None = None
        for operand, is_optional in operands:
            type_ = self.check(operand)
            if is_optional and type_.name == OPTIONAL:
                type_ = type_.parameters[0]
            joined = type_ if found is None else _join(found, type_)
            if joined is None:
                self._fail(operand, f"expected type '{found}' but found '{type_}'")
            found = joined
        return found or DYN

    def _items(self, node: nodes.Items) -> CelType:
        return CelType(LIST, self._common_type(node.items))

    def _entries(self, node: nodes.Entries) -> CelType:
        keys = self._common_type([(key, False) for key, _, _ in node.entries])
        if keys.parameters:  # the size of such types could double with each level
            self._fail(node, f"unsupported key type: {keys}")
        return CelType(MAP, keys, self._common_type([(value, is_optional) for _, value, is_optional in node.entries]))

    def _struct(self, node: nodes.Struct) -> CelType:
        struct = self._structs(node.name)
        if struct is None:
            self._fail(node, f"undeclared reference to '{node.name}' (in container '')")
        for name, value, is_optional in node.fields:
            wanted, found = struct.find_field(name), self.check(value)
            if is_optional and found.name == OPTIONAL:
                found = found.parameters[0]
            if wanted is None:
                self._fail(value, f"undefined field '{name}'")
            if not fits(wanted, found, {}):
                self._fail(value, f"expected type of field '{name}' is '{wanted}' but provided type is '{found}'")
        return struct

    def _check_in_scope(self, body: Expr, variables: Mapping[str, CelType]) -> CelType:
        """Returns the type of an expression in a nested scope with additional variables."""
        outside = self._scope
        self._scope = {**outside, **variables}
        found = self.check(body)
        self._scope = outside
        return found

    def _fold(self, node: nodes.Fold) -> CelType:
        source = self.check(node.source)
        types: tuple[CelType, ...]
        if source.name == LIST:
            types = (INT, source.parameters[0])
        elif source.name == MAP:
            types = source.parameters
        elif source == DYN or (isinstance(source, StructType) and source.fields is None):
            types = (DYN, DYN)
        else:
            message = (
                f"expression of type '{source}' cannot be range of a comprehension (must be list, map, or dynamic)"
            )
            self._fail(node.source, message)
        if len(node.names) == 1:
            types = types[:1] if source.name == MAP else types[1:]
        variables = dict(zip(node.names, types, strict=True))
        if node.condition is not None:
            condition = self._check_in_scope(node.condition, variables)
            if condition not in (BOOL, DYN):
                self._fail(node.condition, f"expected type 'bool' but found '{condition}'")
        result = BOOL if node.result is None else self._check_in_scope(node.result, variables)
        if node.kind == "list":
            return CelType(LIST, result)
        if node.kind == "map":
            return CelType(MAP, INT if source.name == LIST else types[0], result)
        return result

    def _bind(self, node: nodes.Bind) -> CelType:
        value = self.check(node.value)
        if node.optional:
            if value.name != OPTIONAL and value != DYN:
                self._fail(node, f"found no matching overload for '{node.optional}' applied to '{value}.()'")
            value = value.parameters[0] if value.parameters else DYN
        body = self._check_in_scope(node.body, {node.name: value})
        return CelType(OPTIONAL, body) if node.optional == "optMap" else body


def _match(overload: Overload, types: list[CelType]) -> CelType | None:
    """Returns the result type, or None if the overload does not accept arguments of these types."""
    bound: dict[str, CelType] = {}
    for parameter, type_ in zip(overload.parameters, types, strict=True):
        if not fits(parameter, type_, bound):
            return None
    return fill(overload.result, bound)


def _join(one: CelType, other: CelType) -> CelType | None:
    """Returns the common type of two types, or None if there is none."""
    if fits(one, other, {}):
        return DYN if other == DYN else one
    return other if fits(other, one, {}) else None


def dotted_name(node: Expr | None) -> str:
    """Returns a qualified name such as "a.b.c", or "" if the node is not one or is longer than any declared name."""
    segments: list[str] = []
    while isinstance(node, nodes.Select) and not node.is_optional and not node.is_test and len(segments) < MAX_DOTS:
        segments.append(node.name)
        node = node.target
    return ".".join([node.name, *reversed(segments)]) if isinstance(node, nodes.Name) else ""
