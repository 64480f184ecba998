"""Type inference for CEL: checks assignability and binds type variables.

Upstream: cel-go's checker/types.go.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.objects.meta.cel.types import ANY, DYN, LIST, MAP, NULL, TYPE, CelType

MAX_STEPS = 2_000
"""The step limit for one operation on types.

A type can double in size with each macro, as in `map(x, {x: x})`. Beyond it, the expression is rejected. A type that a
person writes takes tens of steps.
"""

ERROR = CelType("!error!")
"""The type of an invalid expression."""

_DYNAMIC = (DYN.name, ANY.name, ERROR.name)
_NEVER_NULL = ("bool", "int", "uint", "double", "string", "bytes", LIST, MAP, TYPE.name)


def is_dynamic(type_: CelType) -> bool:
    """Whether a type is assignable to all types."""
    return type_.name in _DYNAMIC


def most_general(one: CelType, other: CelType) -> CelType:
    """Returns the less specific of two types that are assignable to each other."""
    return one if _is_as_general(one, other) else other


def _is_as_general(one: CelType, other: CelType) -> bool:
    if one in (DYN, ANY) or one.is_variable:
        return True
    if one.name != other.name:
        return False
    return one.name == TYPE.name or all(map(_is_as_general, one.parameters, other.parameters, strict=False))


class Inference:
    """The type variables of one expression. An operation on too large a type raises RecursionError."""

    def __init__(self) -> None:
        self._bound: dict[str, CelType] = {}
        self._tentative: dict[str, CelType] = {}  # the bindings of the assignment that is being tried
        self._count = 0
        self._steps = 0

    def new_variable(self) -> CelType:
        self._count += 1
        return CelType(f"_var{self._count - 1}")

    def assign(self, given: Sequence[CelType], wanted: Sequence[CelType]) -> bool:
        """Returns whether each type is assignable to its counterpart. Binds type variables only if all are."""
        self._steps = 0
        is_assignable = all(map(self._unify, given, wanted, strict=False))
        if is_assignable:
            self._bound.update(self._tentative)
        self._tentative.clear()
        return is_assignable

    def apply(self, parameters: Sequence[CelType], result: CelType, arguments: Sequence[CelType]) -> CelType | None:
        """Returns the result type of a signature, or None if it does not accept the arguments."""
        fresh: dict[str, CelType] = {}
        if not self.assign(arguments, [self._instantiate(parameter, fresh) for parameter in parameters]):
            return None
        return self.resolve(self._instantiate(result, fresh)) if result.parameters or result.is_variable else result

    def resolve(self, type_: CelType, unbound: CelType | None = None) -> CelType:
        """Replaces the bound variables in a type, and the others by `unbound` if it is given."""
        self._steps = 0
        return self._resolve(type_, unbound)

    def _step(self) -> None:
        self._steps += 1
        if self._steps > MAX_STEPS:
            raise RecursionError

    def _find(self, variable: CelType) -> CelType | None:
        return self._tentative.get(variable.name) or self._bound.get(variable.name)

    def _instantiate(self, type_: CelType, fresh: dict[str, CelType]) -> CelType:
        """Replaces the variables of a signature, such as A, by new ones."""
        if type_.parameters:
            return CelType(type_.name, *(self._instantiate(parameter, fresh) for parameter in type_.parameters))
        if not type_.is_variable:
            return type_
        if type_.name not in fresh:
            fresh[type_.name] = self.new_variable()
        return fresh[type_.name]

    def _resolve(self, type_: CelType, unbound: CelType | None) -> CelType:
        self._step()
        if type_.parameters:
            return CelType(type_.name, *(self._resolve(parameter, unbound) for parameter in type_.parameters))
        if not type_.is_variable:
            return type_
        bound = self._find(type_)
        return (unbound or type_) if bound is None else self._resolve(bound, unbound)

    def _unify(self, one: CelType, other: CelType) -> bool:
        self._step()
        if other.is_variable:
            if self._bind(other, one):
                return True
            if self._find(other) is not None:
                return False
        if one.is_variable:
            return self._bind(one, other)
        if one.name in _DYNAMIC or other.name in _DYNAMIC:
            return True
        if NULL.name in (one.name, other.name):
            return one.name not in _NEVER_NULL and other.name not in _NEVER_NULL and not other.is_variable
        if one.name != other.name:
            return False
        return one.name == TYPE.name or all(map(self._unify, one.parameters, other.parameters, strict=False))

    def _bind(self, variable: CelType, type_: CelType) -> bool:
        """Binds a variable to a type, or to the more general type if it is bound. Returns False on a conflict."""
        bound = self._find(variable)
        if type_.name == variable.name or (bound is not None and type_ == bound):
            return True
        if bound is not None:
            if not self._unify(type_, bound):
                return False
            type_ = most_general(type_, bound)
        if self._occurs(variable, type_):
            return bound is not None
        self._tentative[variable.name] = type_
        return True

    def _occurs(self, variable: CelType, type_: CelType) -> bool:
        self._step()
        if not type_.is_variable:
            return bool(type_.parameters) and any(self._occurs(variable, parameter) for parameter in type_.parameters)
        bound = self._find(type_)
        return type_ == variable or (bound is not None and self._occurs(variable, bound))
