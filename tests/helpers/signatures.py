"""Compares the public interfaces of two classes."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from typing import Any


def list_public_names(owner: type) -> set[str]:
    return {name for name in dir(owner) if not name.startswith("_")}


def list_methods(owner: type) -> dict[str, Callable[..., Any]]:
    return {name: method for name, method in inspect.getmembers(owner, inspect.isfunction) if not name.startswith("_")}


def find_differences(model: type, other: type) -> set[str]:
    """Returns the public names of `model` that `other` lacks, and "name(…)" for each method with other parameters."""
    differences = set()
    for name in list_public_names(model):
        if not hasattr(other, name):
            differences.add(name)
        elif _read_parameters(getattr(model, name)) != _read_parameters(getattr(other, name)):
            differences.add(f"{name}(…)")
    return differences


def _read_parameters(member: object) -> list[inspect.Parameter] | None:
    """Returns the names, kinds, types and defaults of a method's parameters, or None for a property."""
    if not callable(member):
        return None
    return list(inspect.signature(member).parameters.values())
