"""Generates requests with mistakes in the path, the query, the method and the headers.

A case begins as a valid request for one of the initial objects, and then gets a few mistakes. Its body stays valid.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple
from urllib.parse import unquote

from apiserver.client import Object
from tests.apiserver.differential.choices import Choices

JSON = "application/json"
MERGE_PATCH = "application/merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"
NAMESPACES = ("default", "kube-public")
"""The namespaces that have objects. No request can delete these two."""
TENANT = "tenant"
"""A user who may do everything in the first namespace, and nothing elsewhere."""


class Kind(NamedTuple):
    """A resource, with the fields and the names of its initial objects."""

    api_version: str
    kind: str
    is_namespaced: bool
    fields: Object
    subresources: tuple[str, ...] = ()
    names: tuple[str, ...] = ("db", "web")

    @property
    def plural(self) -> str:
        return f"{self.kind.lower()}s"

    def collection(self, namespace: str) -> str:
        root = "/api" if self.api_version == "v1" else "/apis"
        scope = f"/namespaces/{namespace}" if self.is_namespaced else ""
        return f"{root}/{self.api_version}{scope}/{self.plural}"

    def build(self, name: str, label: str) -> Object:
        metadata = {"name": name, "labels": {"app": label}}
        return {"apiVersion": self.api_version, "kind": self.kind, "metadata": metadata, **self.fields}


_POD = {"containers": [{"name": "c", "image": "i"}], "automountServiceAccountToken": False}
_TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": _POD}
_DEPLOYMENT = {"selector": {"matchLabels": {"a": "b"}}, "template": _TEMPLATE}
CUSTOM_KINDS = (
    Kind("example.com/v1", "Widget", True, {"spec": {"replicas": 1}}, ("status", "scale")),
    Kind("example.com/v1", "Gadget", False, {"spec": {"replicas": 1}}, ("status", "scale")),
)
KINDS = (
    # A path that loses a segment can address a namespace that is named like a resource.
    Kind("v1", "Namespace", False, {}, ("status", "finalize"), ("secrets", "pods")),
    Kind("v1", "Secret", True, {}),
    Kind("v1", "Pod", True, {"spec": _POD}, ("status", "log", "eviction", "binding")),
    Kind("v1", "Node", False, {}, ("status",)),
    Kind("apps/v1", "Deployment", True, {"spec": _DEPLOYMENT}, ("status", "scale")),
    Kind("rbac.authorization.k8s.io/v1", "Role", True, {}, (), ("system:db", "web@example.com")),
    *CUSTOM_KINDS,
)

_DOCUMENTS = (
    "/api", "/api/v1", "/apis", "/apis/apps", "/apis/apps/v1", "/apis/example.com", "/apis/example.com/v1", "/version",
    "/livez/ping", "/healthz", "/openapi/v3",
)  # fmt: skip
_DOTS_AS_NAMESPACE = re.compile(r"/namespaces/\.\.?/")
"""Such a path is not sent, because kube-apiserver's status depends on whether its watch cache or etcd responds."""
_METHODS = ("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE", "delete", "Get", "LIST")
_SEGMENTS = (".", "..", "%2E%2E", "%20", "*", "None", "%7Bname%7D", "status", "watch", "namespaces", "default", "web")
_AFFIXES = (
    "%2F",
    "%2f",
    "#",
    "#1",
    "%23",
    "%25s",
    "%s",
    "%",
    "%20",
    "%0A",
    "+",
    ";a=b",
    "%3F",
    ":a",
    "%C3%A4",
    "%252F",
)
_PARAMETERS = {
    "fieldSelector": (
        "metadata.name%3Ddb", "metadata.name!%3Ddb", "metadata.name==web", "metadata.name+!%3D+db",
        "metadata.name%20%3D%20db", "metadata.name!%3D+db", "+metadata.name!%3Ddb", "metadata.name", "metadata.name%3D",
        "name%3Ddb", "metadata.name%3Ddb,", "metadata.name+in+(db)", "metadata.namespace%3Ddefault",
        "metadata.name!%3Ddb,+metadata.name!%3Dweb", "metadata.name!%3Da%3Db", "metadata.name!%3Da%5Cb", ",", "%3D",
    ),
    "labelSelector": (
        "app%3D0", "app=1", "app+!%3D+0", "app+in+(0,1)", "app+in+()", "!app", "app", "app%3D", "app%3D0,", ",", "app:0",
        "%7B%7D", "app%3D0+app%3D1", "app%3E0", "app%3D%220%22", "app+notin+(0)",
    ),
    "dryRun": ("All", "all", "true", "All,All"),
    "watch": ("true", "false", "0", "False", "no"),
    "limit": ("500", "-1", "1.0", "1_000", "%2B500", "0x10"),
    "continue": ("abc",),
    "gracePeriodSeconds": ("0", "-1", "1.5", "1_0", "30s"),
    "propagationPolicy": ("Orphan", "Foreground", "Background", "foreground"),
    "orphanDependents": ("true", "False", "0"),
    "resourceVersion": ("0", "abc", "-1"),
    "resourceVersionMatch": ("NotOlderThan", "exact"),
    "timeout": ("30s", "30", "1m"),
    "timeoutSeconds": ("30", "30s", "30.0"),
    "fieldManager": ("m", "a%0Ab"),
    "fieldValidation": ("Strict", "strict"),
    "force": ("true", "false"),
    "pretty": ("true", "x"),
}  # fmt: skip
_HEADERS = {
    "content-type": (
        "", JSON, MERGE_PATCH, "Application/JSON", "Application/Merge-Patch+JSON", f"{JSON}; charset=utf-8", f"{JSON};",
        f"{JSON}; charset", f"{JSON}, {JSON}", f"{MERGE_PATCH}; charset=utf-8", f"{MERGE_PATCH} ; charset=utf-8",
        "application/yaml", "application/x-www-form-urlencoded", "text/plain", "*/*",
    ),
    "accept": (
        "", "*/*", "*", "application/*", "text/html", f"text/html, {JSON};q=0.5", "Application/JSON", f"{JSON};q=0",
        f"{JSON}; charset=utf-8", f"{JSON};as=Nothing;g=meta.k8s.io;v=v1", "json",
    ),
    "content-encoding": ("gzip", "identity"),
    "if-match": ('"1"',),
    "x-http-method-override": ("DELETE", "GET"),
    "impersonate-user": ("", "nobody"),
    "impersonate-group": ("team",),
}  # fmt: skip


@dataclass
class Case:
    """One request. `path` and the items of `query` are sent as they are, without further escapes."""

    method: str
    path: str
    query: list[str]
    headers: list[tuple[str, str]]
    body: str = ""

    @property
    def target(self) -> str:
        return f"{self.path}?{'&'.join(self.query)}" if self.query else self.path

    def __str__(self) -> str:
        return f"{self.method} {self.target} {json.dumps(self.headers)} {self.body}"


def generate(seed: int) -> Iterator[Case]:
    """Yields cases without end."""
    choices = Choices(seed)
    while True:
        case = _valid_case(choices)
        if choices.chance(0.1):
            case.headers.append(("impersonate-user", TENANT))
        for _ in range(choices.weighted({1: 6, 2: 3, 3: 1})):
            vary = choices.weighted(
                {_empty_a_variable: 2, _vary_path: 5, _vary_query: 5, _vary_headers: 2, _vary_method: 1}
            )
            vary(case, choices)
        if not _DOTS_AS_NAMESPACE.search(unquote(case.path)):
            yield case


def _valid_case(choices: Choices) -> Case:
    if choices.chance(0.04):
        return Case("GET", choices.choice(_DOCUMENTS), [], [])
    kind = choices.choice(KINDS)
    path = kind.collection(NAMESPACES[0])
    name = choices.choice(kind.names)
    subresource = ""
    if choices.chance(0.4):
        method = choices.weighted({"GET": 3, "POST": 2, "DELETE": 5})
        name = "new"
    else:
        method = choices.choice(["GET", "PUT", "PATCH", "DELETE"])
        path += f"/{name}"
        if kind.subresources and method != "DELETE" and choices.chance(0.5):
            subresource = choices.choice(kind.subresources)
            path += f"/{subresource}"

    body = kind.build(name, "changed")
    metadata = {"name": name}
    if subresource == "scale":
        body = {"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata, "spec": {"replicas": 2}}
    elif subresource == "eviction":
        method, body = "POST", {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
    elif subresource == "binding":
        method, body = "POST", {"apiVersion": "v1", "kind": "Binding", "metadata": metadata, "target": {"name": "db"}}
    if choices.chance(0.2):
        body["metadata"]["namespace"] = NAMESPACES[0]

    if method == "DELETE" and choices.chance(0.2):
        return Case(method, path, [], [("content-type", JSON)], "{}")
    if method in ("GET", "DELETE"):
        return Case(method, path, [], [])
    if method == "PATCH" and choices.chance(0.3):
        return Case(method, path, ["fieldManager=m", "force=true"], [("content-type", APPLY_PATCH)], json.dumps(body))
    return Case(method, path, [], [("content-type", MERGE_PATCH if method == "PATCH" else JSON)], json.dumps(body))


def _empty_a_variable(case: Case, choices: Choices) -> None:
    """Sends what a generated client sends for an empty namespace or name."""
    if choices.chance(0.3):
        case.path = case.path.replace("/db", "/").replace("/web", "/")
    elif "/namespaces/default/" in case.path:
        case.path = case.path.replace("/namespaces/default/", "/namespaces//")
    else:
        case.path = case.path.replace("/v1/", "/v1/namespaces//")


def _vary_path(case: Case, choices: Choices) -> None:
    segments = case.path[1:].split("/")
    at = max(choices.randrange(len(segments)), choices.randrange(len(segments)))  # variables are near the end
    segment = segments[at]
    replacements = [
        [],
        [""],
        ["", segment],
        [segment, ""],
        [choices.choice(_SEGMENTS)],
        [segment, choices.choice(_SEGMENTS)],
        [segment + choices.choice(_AFFIXES)],
        [choices.choice(_AFFIXES) + segment],
        [segment.capitalize()],
        [segment.replace("s", "%73").replace(":", "%3A").replace("@", "%40")],
    ]
    if choices.chance(0.05):
        case.path = case.path.replace("/v1/", "/v1/watch/")
    else:
        segments[at : at + 1] = choices.choice(replacements)
        case.path = "/" + "/".join(segments)


def _vary_query(case: Case, choices: Choices) -> None:
    name = choices.weighted(dict.fromkeys(_PARAMETERS, 1) | {"fieldSelector": 7, "labelSelector": 5, "dryRun": 3})
    values = (*_PARAMETERS[name], "", "+", "None")
    value = choices.choice(values)
    pair = f"{name}={value}"
    if choices.chance(0.25):
        repeated = f"{pair}&{name}={choices.choice(values)}"
        mistakes = [name, repeated, f"{name.lower()}={value}", f"?{pair}", f"&{pair}", pair + choices.choice(_AFFIXES)]
        pair = choices.choice([*mistakes, f"{pair};pretty=true", f"a=#&{pair}"])
    case.query.append(pair)


def _vary_headers(case: Case, choices: Choices) -> None:
    name = choices.weighted(dict.fromkeys(_HEADERS, 1) | {"content-type": 8, "accept": 5})
    if choices.chance(0.8):  # otherwise the header may be repeated
        case.headers = [header for header in case.headers if header[0] != name]
    if choices.chance(0.95):
        case.headers.insert(choices.randint(0, len(case.headers)), (name, choices.choice(_HEADERS[name])))


def _vary_method(case: Case, choices: Choices) -> None:
    case.method = choices.choice(_METHODS)
