"""The known differences from kube-apiserver 1.34. They are counted, and docs/limits.md lists them."""

from __future__ import annotations

import re
from typing import NamedTuple

from tests.apiserver.differential.kinds.differences import REPEATED_CAUSE, Difference
from tests.apiserver.differential.kinds.session import Request


class Explanation(NamedTuple):
    """A known difference.

    Attributes:
        scenario: A regular expression for a part of the scenario's ID.
        difference: A regular expression for the start of "METHOD CONTENT_TYPE EFFECT SIGNATURE | DETAIL".
        diverges: Whether the rest of the scenario cannot be compared.
    """

    reason: str
    scenario: str
    difference: str
    diverges: bool = False


EXPLAINED = [
    Explanation("kube-apiserver lists the same cause twice", "", rf"\S+ \S+ reported {REPEATED_CAUSE}"),
    Explanation("the descriptions of a Table's columns differ", "", r"\S+ \S+ stored columnDefinitions\.description:"),
    Explanation("Events have no managedFields", "/events/", r"\S+ \S+ stored managedFields "),
    Explanation(
        "Events have no managedFields, so apply finds no conflict and removes no field",
        "/events/",
        r"PATCH \S+apply\S+ (\w+ (only real rejects, 409|real 409 Conflict, .*).*Apply failed|stored [^|]*real '\(absent\)')",
        diverges=True,
    ),
    Explanation(
        "CRDs have no managedFields entry for the server's own status writes",
        "/customresourcedefinitions/",
        r"\S+ \S+ stored managedFields .*kube-apiserver Update status",
    ),
]


def explain(scenario: str, request: Request, difference: Difference) -> Explanation | None:
    effect, signature, detail = difference
    text = f"{request.method} {request.content_type} {effect} {signature} | {detail}"
    for known in EXPLAINED:
        if re.search(known.scenario, scenario) and re.match(known.difference, text, re.DOTALL):
            return known
    return None
