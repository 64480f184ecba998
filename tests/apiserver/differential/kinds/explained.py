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
        diverges: Whether it explains all differences of its request, after which the scenario cannot be compared.
    """

    reason: str
    scenario: str
    difference: str
    diverges: bool = False


_ANY = r"\S+ \S+ "
EXPLAINED = [
    Explanation("kube-apiserver lists the same cause twice", "", f"{_ANY}reported {REPEATED_CAUSE}"),
    Explanation("the descriptions of a Table's columns differ", "", rf"{_ANY}stored columnDefinitions\.description:"),
    Explanation(
        "the error for an invalid timeout is never indented",
        "",
        rf"{_ANY}reported the final newline \| .*invalid timeout",
    ),
    Explanation(
        "kube-apiserver writes again what it has only defaulted on a read",
        "/(jobs|persistentvolumeclaims)/",
        r"(PUT|PATCH) \S+ stored metadata\.resourceVersion:",
        diverges=True,
    ),
    Explanation(
        "the token volumes of different pods have the same name",
        "/pods/",
        rf'{_ANY}stored volume(Mount)?s\.name: .*real "<name [\d.]+>", ours "<name [\d.]+>"$',
    ),
    Explanation(
        "the empty object of a bookmark lacks replicas, and its Table has no cells",
        "",
        r"GET \S+ stored (spec\.replicas: real 0|rows\.cells: .*ours None|object\.columnDefinitions: .*ours None).* \| \.events",
    ),
    Explanation(
        "for a dry run, kube-apiserver takes any of its allocators, also one for the ServiceCIDR of an earlier scenario",
        "/services/",
        r".*(The range of valid IPs is (10\.20[01]\.|2001:db8:)"
        r'|spec\.clusterIPs?(\[\d\])?: real "(10\.20[01]\.0\.0|2001:db8::)")',
    ),
    Explanation(
        "kube-apiserver allocates from any ServiceCIDR, also from one that an earlier scenario has left",
        "/services/",
        rf'{_ANY}stored spec\.clusterIPs?: .*real "(10\.20[01]\.0\.[1-9]\d*|2001:db8::\w+)", ours "<ip [\d.]+>"$',
        diverges=True,
    ),
    Explanation(
        "admin access to devices is checked only if the claim is otherwise valid",
        "/resourceclaim",
        rf"{_ANY}reported only real has the cause \w+\.adminAccess: Forbidden",
    ),
    Explanation(
        "the text of a ControllerRevision's data is checked only if the rest is valid",
        "/controllerrevisions/",
        f"{_ANY}reported only real has the cause data: .*field is immutable",
    ),
]


def explain(scenario: str, request: Request, difference: Difference) -> Explanation | None:
    effect, signature, detail = difference
    text = f"{request.method} {request.content_type} {effect} {signature} | {detail}"
    for known in EXPLAINED:
        if re.search(known.scenario, scenario) and re.match(known.difference, text, re.DOTALL):
            return known
    return None
