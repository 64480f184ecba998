"""Compares two responses: the status code, the stored object with its order, and the fields and reasons of the causes."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from tests.apiserver.differential.crds.scenarios import Request
from tests.apiserver.differential.crds.servers import Cause, Response
from tests.apiserver.differential.fields import differing_fields, differing_orders, key_orders

EXPLAINED = {
    "not imitated: managedFields name an item -0, or round its number beyond 2^53": (
        r"managedFields.*\.[kv]:(.*:)?(-0|-?\d{16,})[,}.:]"
    ),
    "random: which of several equally expensive rules are named as contributors to the total cost": (
        r"\A(.*contributed to estimated rule cost total.*\n?){2,}\Z"
    ),
}
"""The reasons of known differences. Each has a regular expression for "VERB VERSION: DETAIL"."""

_VARIABLE_PARTS = re.compile(r'"(?:[^"\\]|\\.)*"|\'[^\']*\'|\S*[.\[]\S*|-?\d+|(?<=rule:).*|\n.*', re.DOTALL)


class Difference(NamedTuple):
    """How two responses differ.

    Attributes:
        signature: A summary without names and values. Differences with the same signature probably have the same reason.
        details: One line for each cause or field that differs.
        reason: The reason, if further requests have shown it.
    """

    signature: str
    details: list[str]
    reason: str | None = None

    def explain(self, request: Request) -> str | None:
        """Returns the reason of this difference, if it is known."""
        text = "\n".join(f"{request.verb} {request.version}: {line}" for line in self.details)
        return next((why for why, pattern in EXPLAINED.items() if re.search(pattern, text)), self.reason)


def compare(request: Request, real: Response, ours: Response) -> Difference | None:
    subject = "CRD" if not request.name else "apply" if request.verb.startswith("apply") else "object"
    summary = f"{subject}: real {real.code}, ours {ours.code}"
    if real.content is not None and ours.content is not None and real.code == ours.code:
        fields = list(map(str, differing_fields(real.content, ours.content)))
        if request.name and not fields:  # a custom resource consists of maps, so the order of all its keys counts
            orders = dict(key_orders(real.content)), dict(key_orders(ours.content))
            fields = [f"{field} (order)" for field in differing_orders(*orders)]
        if not fields:
            return None
        where = re.match(r"(\.metadata)?\.[^.\[:]*", fields[0])
        return Difference(f"{summary}, in {where and where[0]}", fields)
    extra = [("real", cause) for cause in _extra(request, real, ours)]
    extra += [("ours", cause) for cause in _extra(request, ours, real)]
    if extra:
        side, cause = extra[0]
        details = [f"only {side}: {cause.field}: {cause.reason}: {cause.message}" for side, cause in extra]
        details += [f"{side}: {each.message}" for side, each in (("real", real), ("ours", ours)) if not each.causes]
        return Difference(f"{summary}, only {side}: {_generalize(cause.message)}", details)
    if real.code != ours.code:
        details = [f"real: {real.message}", f"ours: {ours.message}"]
        return Difference(f"{summary}: {_generalize(real.message or ours.message)}", details)
    return None


def _extra(request: Request, response: Response, other: Response) -> Iterator[Cause]:
    """Yields the causes of a response that the other one lacks."""
    unmatched = [cause for cause in response.causes if cause not in other.causes]
    surplus = Counter(_key(request, cause) for cause in response.causes)
    surplus.subtract(_key(request, cause) for cause in other.causes)
    for cause in unmatched + [cause for cause in response.causes if cause in other.causes]:
        if surplus[key := _key(request, cause)] > 0:
            surplus[key] -= 1
            yield cause


def _key(request: Request, cause: Cause) -> tuple[object, ...]:
    """Returns what must be equal. For rules, that includes the message of a probe, and whether the rule was false."""
    if request.name and cause.reason == "FieldValueForbidden":
        return cause
    return cause.field, cause.reason, bool(request.name) and "failed rule: " in cause.message


def _generalize(message: str) -> str:
    message = re.sub(r"(?s)(Invalid value: )[{\[].*?[}\]]: (?=[a-z])", r"\1", message)
    return " ".join(_VARIABLE_PARTS.sub("_", message).split())[:100]
