"""The known differences from kube-apiserver 1.34. docs/limits.md lists them, too."""

from __future__ import annotations

import re

from tests.apiserver.differential.kinds.differences import Difference
from tests.apiserver.differential.kinds.session import Request

EXPLAINED = {
    "Events have no managedFields": r'\S*/events/\d+ stored .* \S*\.metadata\.managedFields: real .*, ours "\(absent\)"',
}
"""Each reason has a regular expression for "SCENARIO EFFECT METHOD URL DETAIL"."""


def explain(scenario: str, request: Request, difference: Difference) -> str | None:
    text = f"{scenario} {difference.effect} {request.method} {request.url} {difference.detail}"
    return next((reason for reason, pattern in EXPLAINED.items() if re.fullmatch(pattern, text, re.DOTALL)), None)
