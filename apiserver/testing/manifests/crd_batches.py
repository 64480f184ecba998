"""Decides which CRDs are written together, before the wait until they are established.

A server reconciles all of its CRDs whenever some have changed. If each CRD were awaited before the next one is written, the
time would grow with the square of their number.
"""

from __future__ import annotations

from collections.abc import Sequence

from apiserver.client import Object


def is_crd(obj: Object) -> bool:
    """Returns whether an object is a CustomResourceDefinition, and not a custom resource whose kind has that name."""
    group = str(obj.get("apiVersion")).partition("/")[0]
    return group == "apiextensions.k8s.io" and obj.get("kind") == "CustomResourceDefinition"


def split_into_batches(objects: Sequence[Object]) -> list[list[Object]]:
    """Splits objects into batches, and keeps their order. Consecutive CRDs share a batch; any other object is alone.

    A CRD starts a new batch if it asks for a name that a CRD of the current batch asks for, such as the same kind in the same
    group. The earlier CRD must get that name, and a server that sees both CRDs at once may give it to either.
    """
    batches: list[list[Object]] = []
    names_in_batch: set[tuple[str, str]] = set()
    for obj in objects:
        names = _list_requested_names(obj) if is_crd(obj) else set()
        if names and names_in_batch and names.isdisjoint(names_in_batch):
            batches[-1].append(obj)
            names_in_batch |= names
        else:
            batches.append([obj])
            names_in_batch = names
    return batches


def _list_requested_names(crd: Object) -> set[tuple[str, str]]:
    """Returns the names that a CRD asks for, in lower case, each with the group. The server has not validated the CRD yet."""
    spec = crd.get("spec")
    if not isinstance(spec, dict) or not isinstance(spec.get("names"), dict):
        return set()
    names = spec["names"]
    kind = names.get("kind")
    requested = [names.get("plural"), names.get("singular"), kind, names.get("listKind") or f"{kind}List"]
    if isinstance(names.get("shortNames"), list):
        requested += names["shortNames"]
    # Lower case covers the default of the singular name, which is the kind in lower case.
    return {(str(spec.get("group")), str(name).lower()) for name in requested if name}
