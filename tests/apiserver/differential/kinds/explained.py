"""The known differences from kube-apiserver. They are counted, and docs/limits.md lists them."""

from __future__ import annotations

import json
import re
from typing import NamedTuple

from tests.apiserver.differential.kinds.differences import REPEATED_CAUSE, Difference
from tests.apiserver.differential.kinds.session import Request, Response


class Explanation(NamedTuple):
    """A known difference.

    Attributes:
        scenario: A regular expression for a part of the scenario's ID.
        difference: A regular expression for the start of "METHOD CONTENT_TYPE EFFECT SIGNATURE | DETAIL".
        diverges: Whether it explains all differences of its request, after which the scenario cannot be compared.
        request: A regular expression for a part of "URL BODY".
        response: A regular expression for a part of the body of the real response, in JSON.
    """

    reason: str
    scenario: str
    difference: str
    diverges: bool = False
    request: str = ""
    response: str = ""


_ANY = r"\S+ \S+ "
_FRACTION = r":\d\d\.\d{1,5}[Z+]"
_KEEPS_FRACTION = "kube-apiserver drops the fraction of a second only after it has compared a time with the stored one"
_EMPTY_LAST_PAGE = "only kube-apiserver ends a list with selectors with an empty page"
EXPLAINED = [
    Explanation("kube-apiserver lists the same cause twice", "", f"{_ANY}reported {REPEATED_CAUSE}"),
    Explanation("the descriptions of a Table's columns differ", "", rf"{_ANY}stored columnDefinitions\.description:"),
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
        "the empty object of a bookmark has no cells in a Table",
        "",
        r"GET \S+ stored (rows\.cells: .*ours None|object\.columnDefinitions: .*ours None).* \| \.events",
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
        "kube-apiserver takes an empty list or map inside an atomic value for a change of that value",
        "",
        r"(PUT|PATCH) \S+ stored managedFields .*f:(results|devices|clusterRoleSelectors|subsets)\b",
        diverges=True,
        request=r'(bindingConditions|matchExpressions|notReadyAddresses)"(, "value")?: \[\]',
    ),
    Explanation(
        "kube-apiserver raises the generation of some kinds if an empty list or map replaces none",
        "/(networkpolicies|(validating|mutating)webhookconfigurations)/",
        r"(PUT|PATCH) \S+ stored metadata\.generation:",
        diverges=True,
        request=r'": \[\]',
    ),
    Explanation(
        "kube-apiserver takes another internal form of a quantity inside an atomic value for a change of that value",
        "/(horizontalpodautoscalers|limitranges)/",
        r"(PUT|PATCH) \S+ stored managedFields f:spec\.f:(metrics|limits): real \{\}",
        diverges=True,
        response='"9223372036854775807"',
    ),
    Explanation(
        _KEEPS_FRACTION,
        "/persistentvolumes/",
        rf'{_ANY}stored status\.lastPhaseTransitionTime: .*real "2024',
        diverges=True,
        request=_FRACTION,
    ),
    Explanation(
        "kube-apiserver stores the internalTrafficPolicy of an ExternalName Service, and hides it in most responses",
        "/services/",
        rf"{_ANY}stored (spec\.internalTrafficPolicy: real str, ours '\(absent"
        r"|managedFields f:spec\.f:internalTrafficPolicy: real '\()",
        diverges=True,
        response='"type": "ExternalName"',
    ),
    Explanation(
        "kube-apiserver returns an empty object for a dry run of a delete whose policy ends the last finalizer",
        "",
        r"DELETE \S+ stored ",
        request=r'(?=.*dryRun).*(orphanDependents(=|": )(false|0)|Background)',
        response=r'^(?!.*"(uid|name)": "[^"]).*"metadata": \{\}',
    ),
    Explanation(
        "kube-apiserver loses the later pages of a list of all namespaces that selects one namespace",
        "",
        r"GET \S+ stored items: real \[\], ours list",
        diverges=True,
        request=r"^(?!.*/namespaces/).*metadata\.namespace(%3D)+differential.*continue=%3Ctoken",
    ),
    Explanation(
        "the operation test of a JSON patch fails on kube-apiserver unless <, > and & are escaped as by Go",
        "",
        r"PATCH application/json-patch\+json (?!reported real \d+ \w*, ours 5)",
        diverges=True,
        request=r'"op": "test", "path": "[^"]*", "value": ((?!"op":).)*( [<>]=? |&)',
        response="the server rejected our request due to an error in our request",
    ),
    Explanation(
        "kube-apiserver overlooks the managedFields of an applied configuration if it cannot decode them, and fails later",
        "",
        r"PATCH \S+ reported real (409|500) .*ours: metadata\.managedFields must be nil",
        request=r'"managedFields": \[\{.*"(time": |\w+": [^"])',
    ),
    Explanation(
        "kube-apiserver gives the review of an invalid token another status in rare cases",
        "/tokenreviews/",
        r"POST \S+ stored (status|user)\.",
        response='"username": "system:anonymous"',
    ),
    Explanation(
        "kube-apiserver takes a zero time that replaces null inside an atomic value for a change of that value",
        "/pods/",
        r"(PUT|PATCH) \S+ stored managedFields .*ontainerStatuses",
        diverges=True,
        request='At": "0001-01-01T00:00:00Z"',
    ),
    Explanation(
        "kube-apiserver stores null in the data of a Secret differently from an empty value, but shows both as empty",
        "/secrets/",
        r"(PUT|PATCH) \S+ stored (managedFields .*fieldsV1\.f:data\.|metadata\.resourceVersion:)",
        diverges=True,
        response=r'"data": \{[^}]*": ""',
    ),
    Explanation(
        _KEEPS_FRACTION,
        "/(events|statefulsets)/",
        r"(PUT|PATCH) \S+ (accepted only real rejects, 422:|reported only real has the cause) "
        r"(\w+Timestamp: .*field is immutable|spec: Forbidden: updates to statefulset)",
        request=_FRACTION,
    ),
    Explanation(
        "kube-apiserver stores a new time in managedFields for an apply whose only change is metadata that it discards",
        "",
        r"PATCH application/apply-patch\+yaml stored metadata\.resourceVersion:",
        diverges=True,
        request=r'^(?!\S*/namespaces/).*"metadata": \{([^{}]|\{[^{}]*\})*"namespace": "\w',
    ),
    Explanation(
        _EMPTY_LAST_PAGE,
        "",
        r"GET \S+ stored metadata\.continue: real str, ours '\(absent",
        request="labelSelector=.*limit=",
    ),
    Explanation(  # if that page has items, we have lost them, and this does not match
        _EMPTY_LAST_PAGE,
        "",
        r"GET \S+ accepted only ours rejects, 400: invalid continue token: .*illegal base64 data",
        request="continue=%3Ctoken",
        response=r'"(items|rows)": (\[\]|null)',
    ),
    Explanation(
        "kube-apiserver takes null in place of an empty value for a change of an immutable ConfigMap",
        "/configmaps/",
        rf"{_ANY}reported only real has the cause binaryData: Forbidden",
        request=r'"binaryData": \{[^}]*": null',
    ),
    Explanation(
        "kube-apiserver numbers the volumes of a StatefulSet's claim templates in the order of a Go map",
        "/statefulsets/",
        rf"{_ANY}reported only \w+ has the cause (volumes\.name|persistentVolumeClaim\.claimName): .*?\| "
        r"spec\.template\.spec\.volumes\[\d\](?P<field>[\w.]+):.*\nreal: .*volumes\[\d\](?P=field):"
        r".*\nours: .*volumes\[\d\](?P=field):",
        request="volumeClaimTemplates",
    ),
    Explanation(
        "kube-apiserver 1.37 also reports the fields that an invalid type of a priority level does not allow",
        "/prioritylevelconfigurations/",
        rf"{_ANY}reported only real has the cause (spec\.(limited|exempt)|limitResponse\.queuing): Forbidden \|",
    ),
    Explanation(
        "kube-apiserver 1.37 rejects a delete for corrupt objects with status 500 for some kinds, and we with 409",
        "",
        r"DELETE \S+ reported real 500 InternalError, ours 409 Conflict",
        response="no unsafe deleter provided",
    ),
    Explanation(
        "kube-apiserver 1.37 reports only once that an update of a pod has removed an image",
        "/pods/",
        r"(PUT|PATCH) \S+ reported only ours has the cause \w*[cC]ontainers\.image: Required value",
        response=r"ontainers\[\d\]\.image: Required value",
    ),
]


def explain(scenario: str, request: Request, real: Response, difference: Difference) -> Explanation | None:
    effect, signature, detail = difference
    text = f"{request.method} {request.content_type} {effect} {signature} | {detail}"
    for known in EXPLAINED:
        if (
            re.search(known.scenario, scenario)
            and re.match(known.difference, text, re.DOTALL)
            and (not known.request or re.search(known.request, f"{request.url} {json.dumps(request.body)}"))
            and (not known.response or re.search(known.response, json.dumps(real.body)))
        ):
            return known
    return None
