"""Generates scenarios: webhook configurations, and requests with the behavior of each webhook during them.

A scenario is JSON, and does not depend on the responses. Its strings may have these placeholders:

    $NAMESPACE   the namespace of the scenario, which is also the prefix of its names
    $UID, $RV    the UID and the resourceVersion of the stored object
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from urllib.parse import urlencode

from apiserver.client import Object
from apiserver.objects.meta import merge_patch
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.webhooks.behaviors import FLAWS, HTTP_FLAWS, PATCHES
from tests.apiserver.differential.webhooks.subjects import POD, SUBJECTS, UNSTORED, Subject

USER = "tester"
CASES = 16
"""The requests of a scenario. The cases after a difference are not compared, so a scenario is short."""
CONFIGURATIONS = ("mutating-a", "mutating-b", "validating-a")

_SELECTORS = [
    {"matchLabels": {"tier": "front"}},
    {"matchExpressions": [{"key": "tier", "operator": "Exists"}]},
    {"matchExpressions": [{"key": "tier", "operator": "DoesNotExist"}]},
    {"matchExpressions": [{"key": "tier", "operator": "NotIn", "values": ["front"]}]},
    {"matchExpressions": [{"key": "kubernetes.io/metadata.name", "operator": "Exists"}]},
]
_CONDITIONS = [
    "request.operation != 'UPDATE'", "request.dryRun == false", "has(request.subResource)", "oldObject == null",
    "object != null && has(object.metadata) && has(object.metadata.uid)", "object != null && has(object.status)",
    "object.metadata.labels.tier == 'front'", "has(request.options.fieldManager)", "request.name != ''",
    "request.kind.version == request.requestKind.version", "request.namespace == '$NAMESPACE'",
    "authorizer.requestResource.check('delete').allowed()", "object == null || object.kind != 'Scale'",
]  # fmt: skip
_DENIALS = [
    {}, {"message": "no"}, {"code": 403, "reason": "Forbidden"}, {"code": 200, "status": "Success", "message": "no"},
    {"code": 422, "reason": "Invalid", "message": "no", "details": {"causes": [{"field": "spec", "message": "bad"}]}},
    {"code": 409, "reason": "Conflict", "message": "no"}, {"code": 404, "reason": "NotFound", "message": "no"},
    {"code": 409, "reason": "AlreadyExists", "message": "no"}, {"code": 500, "message": "no"},
]  # fmt: skip
_METADATA_EDITS = [
    {"labels": {"tier": "front"}}, {"labels": {"tier": "back"}}, {"labels": None}, {"annotations": {"a": "b"}},
    {"finalizers": ["example.com/keep"]}, {"finalizers": None}, {},
]  # fmt: skip
_SYSTEM_FIELDS = [
    {"uid": "other"}, {"uid": None}, {"resourceVersion": "1"}, {"resourceVersion": "1"}, {"resourceVersion": None},
    {"generation": 9}, {"creationTimestamp": None}, {"namespace": None}, {"managedFields": None},
]  # fmt: skip
_DELETE_OPTIONS = [
    {}, {}, {"gracePeriodSeconds": 0}, {"gracePeriodSeconds": 5}, {"gracePeriodSeconds": -1}, {"dryRun": ["All"]},
    {"propagationPolicy": "Background"}, {"propagationPolicy": "Foreground"}, {"propagationPolicy": "Orphan"},
    {"orphanDependents": False}, {"preconditions": {"uid": "$UID"}}, {"preconditions": {"uid": "other"}},
    {"preconditions": {"resourceVersion": "$RV"}}, {"preconditions": {"resourceVersion": "1"}},
]  # fmt: skip
_CONNECTIONS = {
    "exec": ["command=ls&command=-l&stdout=true", "command=sh&stdin=1&tty=true&container=c", ""],
    "attach": ["stdout=true", "stdin=true&stderr=false&container=c"],
    "portforward": ["", "ports=80", "ports=80,81"],
    "proxy": ["", "a=b"],
}
_PATCH_TYPES = {
    "merge": "application/merge-patch+json",
    "strategic": "application/strategic-merge-patch+json",
    "json": "application/json-patch+json",
    "apply": "application/apply-patch+yaml",
}


def generate(seed: str, subject: Subject | None = None) -> Object:
    """Returns the scenario of a seed. Without a `subject`, the seed chooses one."""
    choices = Choices(seed)
    subject = subject or (POD if choices.chance(0.2) else choices.choice(SUBJECTS))
    webhooks = {
        configuration: [_webhook(choices, subject, f"{configuration}{index}") for index in range(choices.randint(0, 2))]
        for configuration in CONFIGURATIONS
    }
    webhooks["validating-a"].append(_webhook(choices, subject, "validating-z"))
    requests = _Requests(choices, subject)
    cases = [requests.create(is_plain=True), *(requests.any() for _ in range(CASES - 1))]
    flat = [webhook for group in webhooks.values() for webhook in group]
    for case in cases:
        _add_behaviors(choices, case, flat, is_gentle=case is cases[0])
    return {
        "seed": seed,
        "labels": choices.choice([{}, {"tier": "front"}, {"tier": "back"}]),
        "budget": choices.choice([None, 0, 1]) if subject is POD else None,
        "webhooks": webhooks,
        "cases": cases,
    }


def sample() -> Iterator[Object]:
    """Yields the scenarios of the test suite: one for each resource and more for pods, with no webhook that hangs."""
    seeds = (f"sample-{number}" for number in count())
    for subject in (*SUBJECTS, POD, POD, POD):
        scenarios = (generate(seed, subject) for seed in seeds)
        yield next(scenario for scenario in scenarios if "hangs" not in str(scenario))


# Webhooks -------------------------------------------------------------------------------------------------------------


def _webhook(choices: Choices, subject: Subject, name: str) -> Object:
    webhook: Object = {
        "name": f"{name}.example.com",
        "rules": [_rule(choices, subject) for _ in range(choices.randint(1, 2))],
        "sideEffects": choices.choice(["None", "NoneOnDryRun"]),
        "admissionReviewVersions": choices.choice([["v1"], ["v1"], ["v1", "v1beta1"], ["v2", "v1beta1", "v1"]]),
        "failurePolicy": choices.choice(["Fail", "Ignore"]),
        "matchPolicy": choices.weighted({"Equivalent": 3, "Exact": 1}),
        "timeoutSeconds": choices.weighted({10: 5, 30: 1, 2: 1}),
    }
    if name.startswith("mutating"):
        webhook["reinvocationPolicy"] = choices.choice(["Never", "IfNeeded"])
    for selector in ("namespaceSelector", "objectSelector"):
        if choices.chance(0.2):
            webhook[selector] = choices.choice(_SELECTORS)
    if choices.chance(0.2):
        # The server's own writes must not fail.
        expression = f"request.userInfo.username != '{USER}' || {choices.choice(_CONDITIONS)}"
        webhook["matchConditions"] = [{"name": "generated", "expression": expression}]
    return webhook


def _rule(choices: Choices, subject: Subject) -> Object:
    group, _, version = choices.choice(list(subject.contents)).rpartition("/")
    plural, subresource = subject.plural, choices.choice([*filter(None, subject.edits), *subject.actions, "status"])
    resources = [["*/*"], ["*/*"], [f"{plural}/*"], ["*"], [plural], [plural, f"*/{subresource}"]]
    operations = choices.some(["CREATE", "UPDATE", "DELETE", "CONNECT"], 2, 3)
    return {
        "apiGroups": [choices.choice(["*", group])],
        "apiVersions": [choices.choice(["*", version, version])],
        "resources": choices.choice(resources),
        "operations": ["*"] if choices.chance(0.7) else operations,
        "scope": choices.weighted({"*": 10, "Namespaced": 1, "Cluster": 1}),
    }


def _add_behaviors(choices: Choices, case: Object, webhooks: list[Object], *, is_gentle: bool) -> None:
    """Chooses what each webhook does. Only one misbehaves, because the order of parallel failures is random."""
    behaviors = case["behaviors"] = {webhook["name"]: {} for webhook in webhooks}
    for name, behavior in behaviors.items():
        if choices.chance(0.15):
            behavior["warnings"] = choices.some(["first", "second", f"from {name}"], 1, 2)
        if name.startswith("mutating") and choices.chance(0.1 if case["method"] == "DELETE" else 0.5):
            is_usual = is_gentle or choices.chance(0.6)
            behavior["patch"] = choices.choice(["append", "append", "label"] if is_usual else list(PATCHES))
    if is_gentle or not choices.chance(0.3):
        return
    webhook = choices.choice(webhooks)
    behavior = behaviors[webhook["name"]]
    match choices.weighted({"denial": 8, "flaw": 12, "busy": 4, "hangs": 1}):
        case "denial":
            behavior["denial"] = choices.choice(_DENIALS)
        case "flaw":
            behavior["flaw"] = choices.choice([*FLAWS, *HTTP_FLAWS])
        case "busy":
            behavior["busy"] = [choices.choice([429, 500, 503, 409]), choices.choice([1, 1, 2, 20])]
        case "hangs" if "connects" not in case:
            behavior["hangs"] = True
            if webhook["timeoutSeconds"] > 2:
                case["ends"] = choices.choice(["timeout", "disconnect"])


# Requests -------------------------------------------------------------------------------------------------------------


class _Requests:
    """Generates the requests about one object.

    A request has `method`, `url`, `object` (the URL of the object), and may have `body` and `type`. With `edit`, the
    body is what a GET of the URL returns, changed by that merge patch.
    """

    def __init__(self, choices: Choices, subject: Subject) -> None:
        self._choices = choices
        self._subject = subject
        self._name = "$NAMESPACE-o"
        self._is_deleted = False

    def any(self) -> Object:
        choices, subject = self._choices, self._subject
        if self._is_deleted and choices.chance(0.6):
            return self.create(is_plain=choices.chance(0.5))
        weights = {
            self.create: 2, self._replace: 3, self._patch: 4, self._delete: 2, self._unstored: 0.2,
            self._act: 4 + len(subject.actions) / 2 if subject.actions else 0,
        }  # fmt: skip
        return choices.weighted(weights)()

    def _request(
        self, method: str, suffix: str, version: str = "", query: Object | None = None, **more: object
    ) -> Object:
        """`suffix` follows the URL of the collection."""
        choices, subject = self._choices, self._subject
        version = version or choices.choice(list(subject.contents))
        prefix = "/apis/" if "/" in version else "/api/"
        collection = f"{prefix}{version}{'/namespaces/$NAMESPACE' * subject.is_namespaced}/{subject.plural}"
        options = {"dryRun": "All", "fieldManager": "manager", "fieldValidation": "Strict", "timeout": "30m"}
        if query is None:
            query = {name: value for name, value in options.items() if choices.chance(0.12)}
        url = f"{collection}{suffix}?{urlencode(query, safe='$')}"
        return {"method": method, "url": url, "object": f"{collection}/{self._name}", **more}

    def _manifest(self, version: str) -> Object:
        metadata = {"name": self._name, **self._choices.choice(_METADATA_EDITS)}
        manifest = {"apiVersion": version, "kind": self._subject.kind, "metadata": metadata}
        return merge_patch({}, manifest | self._subject.contents[version])

    def _edit(self, subresource: str) -> Object:
        choices, edits = self._choices, self._subject.edits
        edit = choices.choice(edits[subresource if choices.chance(0.85) else choices.choice(list(edits))])
        metadata = choices.choice(_METADATA_EDITS) if choices.chance(0.5) else {}
        if choices.chance(0.25):
            metadata = metadata | choices.choice(_SYSTEM_FIELDS)
        return {**(edit if choices.chance(0.8) else {}), "metadata": edit.get("metadata", {}) | metadata}

    def create(self, *, is_plain: bool = False) -> Object:
        choices, version = self._choices, self._choices.choice(list(self._subject.contents))
        body = self._manifest(version)
        self._is_deleted = self._is_deleted and not is_plain
        if is_plain:
            return self._request("POST", "", version, {}, body=body)
        body = merge_patch(body, self._edit(""))
        if choices.chance(0.4):
            body = merge_patch(body, {"metadata": {"name": None, "generateName": "generated-"}})
        elif choices.chance(0.5):
            body["metadata"]["name"] += str(choices.randint(1, 2))
        return self._request("POST", "", version, body=body)

    def _target(self) -> tuple[str, str]:
        """Returns a subresource or "", and the suffix of its URL."""
        subresource = self._choices.choice(["", *self._subject.edits])
        return subresource, f"/{self._name}/{subresource}".rstrip("/")

    def _replace(self) -> Object:
        subresource, suffix = self._target()
        version = self._choices.choice(list(self._subject.contents))
        if self._choices.chance(0.25):
            return self._request(
                "PUT", suffix, version, body=merge_patch(self._manifest(version), self._edit(subresource))
            )
        return self._request("PUT", suffix, version, body=self._manifest(version), edit=self._edit(subresource))

    def _patch(self) -> Object:
        subresource, suffix = self._target()
        version = self._choices.choice(list(self._subject.contents))
        return self._as_patch(suffix, version, self._edit(subresource), self._manifest(version))

    def _as_patch(self, suffix: str, version: str, edit: Object, manifest: Object) -> Object:
        kind = self._choices.choice(list(_PATCH_TYPES))
        request = self._request("PATCH", suffix, version, type=_PATCH_TYPES[kind], body=edit)
        if kind == "json":
            request["body"] = [{"op": "add", "path": "/metadata/labels", "value": {"tier": "front"}}]
        elif kind == "apply":
            request["body"] = merge_patch(manifest, edit)
            request["url"] = request["url"].replace("fieldManager=manager", "") + "&fieldManager=applier&force=true"
        return request

    def _delete(self) -> Object:
        choices = self._choices
        options = choices.choice(_DELETE_OPTIONS)
        self._is_deleted = True
        if self._subject.is_namespaced and choices.chance(0.25):
            # Generated names would make the order of the objects random.
            return self._request("DELETE", "", query={"fieldSelector": f"metadata.name={self._name}"}, body=options)
        if choices.chance(0.25) and not {"dryRun", "preconditions"} & set(options):
            return self._request("DELETE", f"/{self._name}", query={key: str(value) for key, value in options.items()})
        return self._request("DELETE", f"/{self._name}", query={}, body=options)

    def _unstored(self) -> Object:
        url, body = self._choices.choice(list(UNSTORED.items()))
        return {**self._request("POST", "", body=body), "url": f"{url}?"}

    def _act(self) -> Object:
        """Returns a request to a subresource with its own kind."""
        choices = self._choices
        action = choices.choice(self._subject.actions)
        suffix = f"/{self._name}/{action}"
        if action in _CONNECTIONS:
            suffix += choices.choice(["/", "/a/b"]) if action == "proxy" else ""
            request = self._request(choices.choice(["GET", "POST"]), suffix, query={}, connects=True)
            return {**request, "url": request["url"] + choices.choice(_CONNECTIONS[action])}
        extras = [{}, {}, {}, {"namespace": "$NAMESPACE"}, {"uid": "$UID"}, {"name": "other"}]
        metadata = {"name": self._name, **choices.choice(_METADATA_EDITS[:4]), **choices.choice(extras)}
        if choices.chance(0.2):
            metadata |= choices.choice(_SYSTEM_FIELDS)
        body: Object = {"metadata": {key: value for key, value in metadata.items() if value is not None}}
        if action == "scale":
            return self._scale(suffix, body)
        if action == "eviction":
            body |= {"apiVersion": choices.choice(["policy/v1", "policy/v1", "policy/v1beta1"]), "kind": "Eviction"}
            body |= {"deleteOptions": choices.choice(_DELETE_OPTIONS)} if choices.chance(0.6) else {}
            self._is_deleted = True
        elif action == "token":
            body["spec"] = choices.choice(
                [{}, {"audiences": ["a"]}, {"expirationSeconds": 700}, {"expirationSeconds": 1}]
            )
        else:
            body["target"] = choices.choice([{"name": "node"}, {"kind": "Node", "name": "node"}, {"kind": "Node"}])
        request = self._request("POST", suffix, body=body)
        return {**request, "url": request["url"].replace(f"/pods/{self._name}/bindings", "/bindings")}

    def _scale(self, suffix: str, body: Object) -> Object:
        choices = self._choices
        scale = {"apiVersion": "autoscaling/v1", "kind": "Scale", **body}
        edit = {"spec": {"replicas": choices.choice([0, 1, 5, 6, -1])}}
        if choices.chance(0.5):
            return self._as_patch(suffix, "", edit, scale)
        if choices.chance(0.5):
            return self._request("PUT", suffix, body=scale | edit)
        return self._request("PUT", suffix, body=scale, edit=edit)
