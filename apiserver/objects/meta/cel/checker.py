"""The CEL type checker: infers the type of each subexpression and the candidate overloads of each call.

The rules are those of cel-go with Kubernetes' settings: numbers of different types can be ordered. cel-go checks the loop that
a macro expands to, so some messages name operators that the expression does not contain.

Upstream: cel-go's package checker.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from apiserver.objects.meta.cel import nodes
from apiserver.objects.meta.cel.errors import Problem
from apiserver.objects.meta.cel.functions.declaring import Functions
from apiserver.objects.meta.cel.inference import ERROR, Inference, is_dynamic, most_general
from apiserver.objects.meta.cel.nodes import Expr
from apiserver.objects.meta.cel.types import (
    ANY,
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
    describe,
)
from apiserver.objects.meta.cel.values import class_type

TYPE_NAMES: dict[str, CelType] = {
    "bool": BOOL, "int": INT, "uint": UINT, "double": DOUBLE, "string": STRING, "bytes": BYTES, "null_type": NULL,
    "list": CelType(LIST, DYN), "map": CelType(MAP, DYN, DYN), "type": TYPE, "optional_type": CelType(OPTIONAL, DYN),
    TIMESTAMP.name: TIMESTAMP, DURATION.name: DURATION, "net.IP": CelType("net.IP"), "net.CIDR": CelType("net.CIDR"),
}  # fmt: skip

MAX_DOTS = 2
"""The number of dots in the longest name, google.protobuf.Timestamp."""

_A = CelType("A")
_LIST_A = CelType(LIST, _A)
_OPTIONAL_A = CelType(OPTIONAL, _A)
_ORDERED = (INT, UINT, DOUBLE, BOOL, DURATION, TIMESTAMP, STRING, BYTES)

Structs = Callable[[str], StructType | None]


class Checker:
    """Type-checks one expression. `variables` maps names to types, and `structs` resolves the type of `Name{…}`."""

    def __init__(self, functions: Functions, variables: Mapping[str, CelType], structs: Structs) -> None:
        self._functions = functions
        self._variables = variables
        self._locals: dict[str, CelType] = {}
        self._structs = structs
        self._types = Inference()
        self._problems: list[Problem] = []
        self._unresolved: list[Expr] = []

    def run(self, root: Expr) -> list[Problem]:
        """Sets the types of all nodes, and returns the errors. Raises RecursionError if a type is too large."""
        self._check(root)
        for node in self._unresolved:
            node.type = self._types.resolve(node.type, unbound=DYN)
        return self._problems

    def _check(self, node: Expr) -> CelType:
        """Sets and returns the type of a node. Its type variables may be bound later."""
        node.type = getattr(self, node.visitor)(node)
        if node.type.parameters or node.type.is_variable:
            node.type = self._types.resolve(node.type)
            self._unresolved.append(node)
        return node.type

    def _fail(self, node: Expr, message: str) -> CelType:
        """Records an error. Returns the error type, which is assignable to all types and so causes no further errors."""
        self._problems.append((node.at, message))
        return ERROR

    def _undeclared(self, node: Expr, name: str) -> CelType:
        return self._fail(node, f"undeclared reference to '{name}' (in container '')")

    def _no_overload(self, node: Expr, name: str, types: list[CelType], *, is_method: bool = False) -> CelType:
        shown = [describe(self._types.resolve(type_, unbound=DYN)) for type_ in types]
        applied = f"{shown[0]}.({', '.join(shown[1:])})" if is_method else f"({', '.join(shown)})"
        return self._fail(node, f"found no matching overload for '{name}' applied to '{applied}'")

    def _literal(self, node: nodes.Literal) -> CelType:
        return class_type(type(node.value))

    def _name(self, node: nodes.Name) -> CelType:
        return self._locals.get(node.name) or self._find_global(node.name) or self._undeclared(node, node.name)

    def _find_global(self, name: str) -> CelType | None:
        return CelType(TYPE.name, TYPE_NAMES[name]) if name in TYPE_NAMES else self._variables.get(name)

    def _select(self, node: nodes.Select) -> CelType:
        path = dotted_name(node)  # "authorizer.requestResource", "google.protobuf.Timestamp"
        if path.partition(".")[0] not in self._locals and (named := self._find_global(path)) is not None:
            return named
        target = self._check(node.target)
        is_optional = target.name == OPTIONAL
        field = self._find_field(node, target.parameters[0] if is_optional else target)
        if node.is_test:
            return BOOL
        return CelType(OPTIONAL, field) if is_optional or node.is_optional else field

    def _find_field(self, node: nodes.Select, target: CelType) -> CelType:
        if isinstance(target, StructType):
            return target.find_field(node.name) or self._fail(node, f"undefined field '{node.name}'")
        if target.name == MAP:
            return target.parameters[1]
        if target.name.startswith("kubernetes."):  # the types of libraries are objects without a declaration
            return self._fail(node, f"unexpected failed resolution of '{target}'")
        if not self._make_dynamic(target):
            self._fail(node, f"type '{describe(target)}' does not support field selection")
        return DYN

    def _make_dynamic(self, type_: CelType) -> bool:
        """Binds a type variable to dyn. Returns whether the type is then dynamic."""
        return self._types.assign([DYN], [type_]) if type_.is_variable else is_dynamic(type_)

    # ---- calls ----

    def _call(self, node: nodes.Call) -> CelType:
        qualified = f"{dotted_name(node.target)}.{node.name}"
        is_enabled = not qualified.startswith("jsonpatch.") or self._structs("JSONPatch") is not None
        if is_enabled and qualified in self._functions:  # a variable with the name of the namespace does not hide it
            node.name, node.target = qualified, None
        for argument in node.arguments:
            self._check(argument)
        is_method = node.target is not None
        if node.target is not None:
            self._check(node.target)
        declared = self._functions.get(node.name)
        if declared is None:
            return self._undeclared(node, node.name)
        types = [operand.type for operand in node.children]
        results: list[CelType] = []
        for overload in declared:
            if overload.is_method == is_method and len(overload.parameters) == len(types):
                result = self._types.apply(overload.parameters, overload.result, types)
                if result is not None:
                    node.overloads.append(overload)
                    results.append(result)
        return _common_result_type(results) or self._no_overload(node, node.name, types, is_method=is_method)

    def _logic(self, node: nodes.Logic) -> CelType:
        for term in node.terms:
            self._check(term)
        valid = [self._expect_bool(term) for term in node.terms]
        return BOOL if all(valid) else ERROR

    def _expect_bool(self, node: Expr) -> bool:
        is_valid = node.type is BOOL or self._types.assign([node.type], [BOOL])
        if not is_valid:
            self._fail(node, f"expected type 'bool' but found '{describe(node.type)}'")
        return is_valid

    def _choice(self, node: nodes.Choice) -> CelType:
        return self._conditional(node, self._check(node.condition), self._check(node.yes), self._check(node.no))

    def _conditional(self, node: Expr, *types: CelType) -> CelType:
        return self._types.apply((BOOL, _A, _A), _A, types) or self._no_overload(node, "_?_:_", list(types))

    # ---- lists, maps and objects ----

    def _element(self, node: Expr, is_optional: bool) -> CelType:
        """Checks an item, key or value of a literal, and returns its type. For `?item`, the optional is unwrapped."""
        type_ = self._check(node)
        if is_optional and type_.name == OPTIONAL:
            return type_.parameters[0]
        if is_optional and type_ != DYN:
            self._fail(node, f"expected type 'optional_type({describe(type_)})' but found '{describe(type_)}'")
        return type_

    def _common_element_type(self, types: list[CelType]) -> CelType:
        """Returns the common type of the elements of a literal. Mixed types are reported later, by `check_literals`."""
        common = types[0] if types else self._types.new_variable()
        for type_ in types[1:]:
            common = most_general(common, type_) if self._types.assign([common], [type_]) else DYN
        return common

    def _items(self, node: nodes.Items) -> CelType:
        return CelType(LIST, self._common_element_type([self._element(*item) for item in node.items]))

    def _entries(self, node: nodes.Entries) -> CelType:
        keys = self._common_element_type([self._check(key) for key, _, _ in node.entries])
        return CelType(
            MAP, keys, self._common_element_type([self._element(value, flag) for _, value, flag in node.entries])
        )

    def _struct(self, node: nodes.Struct) -> CelType:
        struct = self._structs(node.name)
        if struct is None:
            return self._undeclared(node, node.name)
        for name, value, is_optional in node.fields:
            wanted, provided = struct.find_field(name), self._element(value, is_optional)
            if wanted is None:
                self._fail(value, f"undefined field '{name}'")
            elif not self._types.assign([wanted], [provided]):
                types = f"is '{describe(wanted)}' but provided type is '{describe(provided)}'"
                self._fail(value, f"expected type of field '{name}' {types}")
        return struct

    # ---- macros ----

    def _check_in_scope(self, body: Expr | None, variables: Mapping[str, CelType]) -> CelType:
        """Returns the type of an expression in a nested scope with additional variables."""
        outside = self._locals
        self._locals = {**outside, **variables}
        body_type = BOOL if body is None else self._check(body)
        self._locals = outside
        return body_type

    def _loop_variables(self, node: nodes.Fold) -> dict[str, CelType]:
        source = self._check(node.source)
        if source.name == LIST:
            types = (INT, source.parameters[0])[-len(node.names) :]
        elif source.name == MAP:
            types = source.parameters
        elif source != ANY and self._make_dynamic(source):
            types = (DYN, DYN)
        else:
            why = "cannot be range of a comprehension (must be list, map, or dynamic)"
            types = (self._fail(node.source, f"expression of type '{describe(source)}' {why}"), ERROR)
        return dict(zip(node.names, types, strict=False))

    def _fold(self, node: nodes.Fold) -> CelType:
        variables = self._loop_variables(node)
        condition = self._check_in_scope(node.condition, variables)
        result = self._check_in_scope(node.result, variables)
        if node.kind in ("all", "exists"):
            assert node.condition is not None
            self._expect_bool(node.condition)
            return BOOL
        if node.kind == "one":
            self._conditional(node, condition, INT, INT)
            return BOOL
        if node.kind == "sort":
            return self._sort_by_type(node, CelType(LIST, result))
        if node.kind == "list":
            step = made = CelType(LIST, result)
        elif node.kind == "map":
            step = made = CelType(MAP, variables[node.names[0]], result)
        else:
            step = made = CelType(MAP, self._types.new_variable(), self._types.new_variable())
            if not self._types.assign([result], [made]):
                step = self._no_overload(node, "cel.@mapInsert", [made, result])
        self._conditional(node, condition, step, made)
        return made

    def _sort_by_type(self, node: nodes.Fold, keys: CelType) -> CelType:
        """Returns the type of `sortBy`, which needs a list, and keys that can be ordered."""
        types = [node.source.type, keys]
        results = [self._types.apply((_LIST_A, CelType(LIST, key)), _LIST_A, types) for key in _ORDERED]
        return _common_result_type(list(filter(None, results))) or self._no_overload(
            node, "@sortByAssociatedKeys", types, is_method=True
        )

    def _bind(self, node: nodes.Bind) -> CelType:
        value = self._check(node.value)
        if not node.optional:
            return self._check_in_scope(node.body, {node.name: value})
        content = self._types.apply((_OPTIONAL_A,), _A, [value])
        if content is None:
            self._no_overload(node, "hasValue", [value], is_method=True)
            content = self._no_overload(node, "value", [value], is_method=True)
        body = self._check_in_scope(node.body, {node.name: content})
        result = CelType(OPTIONAL, body) if node.optional == "optMap" else body
        return self._conditional(node, BOOL, result, CelType(OPTIONAL, self._types.new_variable()))


def _common_result_type(results: list[CelType]) -> CelType | None:
    """Returns the type of a call from the result types of its matching overloads, or None if there are none."""
    if not results:
        return None
    return results[0] if results.count(results[0]) == len(results) else DYN


def dotted_name(node: Expr | None) -> str:
    """Returns a qualified name such as "a.b.c", or "" if the node is not one or is longer than any declared name."""
    segments: list[str] = []
    while isinstance(node, nodes.Select) and not node.is_optional and not node.is_test and len(segments) < MAX_DOTS:
        segments.append(node.name)
        node = node.target
    return ".".join([node.name, *reversed(segments)]) if isinstance(node, nodes.Name) else ""
