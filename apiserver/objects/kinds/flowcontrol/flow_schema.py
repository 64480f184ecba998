"""FlowSchema (flowcontrol.apiserver.k8s.io/v1): assigns requests to a priority level.

Upstream: pkg/apis/flowcontrol/v1/defaults.go, pkg/apis/flowcontrol/validation.
"""

from __future__ import annotations

from typing import Literal

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import as_go_struct, check_each, dns_label, dns_subdomain, required_string, unique
from apiserver.objects.kinds.strategy import empty_status, replace_status_keeping_metadata, set_missing
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, table_of
from apiserver.objects.meta import Object, check_dns1123_label, forbidden, invalid, missing, not_supported

EXEMPT = "exempt"
"""The name of the FlowSchema and of the priority level for requests that are never queued."""
CATCH_ALL = "catch-all"
"""The name of those for requests that match no other FlowSchema."""
MAX_PRECEDENCE = 10_000

_METHODS = ("ByNamespace", "ByUser")
_KINDS: dict[str, Literal["group", "serviceAccount", "user"]] = {
    "Group": "group",
    "ServiceAccount": "serviceAccount",
    "User": "user",
}
_VERBS = ("create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch")


def _match_everything(level: str, precedence: int, *groups: str) -> Object:
    """Returns the spec of a FlowSchema for all requests of these groups."""
    resources = {"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": True, "namespaces": ["*"]}
    rule = {
        "subjects": [{"kind": "Group", "group": {"name": name}} for name in groups],
        "resourceRules": [resources],
        "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
    }
    return {"priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rule]}


_FIXED_SPECS = {
    EXEMPT: _match_everything(EXEMPT, 1, "system:masters"),
    CATCH_ALL: _match_everything(CATCH_ALL, MAX_PRECEDENCE, "system:unauthenticated", "system:authenticated")
    | {"distinguisherMethod": {"type": "ByUser"}},
}


def _validate(schema: api.FlowSchema) -> list[Cause]:
    spec, path = schema.get("spec") or {}, "spec.matchingPrecedence"
    precedence, method = spec.get("matchingPrecedence", 0), spec.get("distinguisherMethod")
    causes: list[Cause] = []
    if precedence <= 0:
        causes.append(invalid(path, precedence, "must be a positive value"))
    if precedence > MAX_PRECEDENCE:
        causes.append(invalid(path, precedence, f"must not be greater than {MAX_PRECEDENCE}"))
    if precedence == 1 and schema["metadata"].get("name") != EXEMPT:
        causes.append(invalid(path, 1, "only the schema named 'exempt' may have matchingPrecedence 1"))
    if method is not None and method.get("type") not in _METHODS:
        causes.append(not_supported("spec.distinguisherMethod.type", as_go_struct(method, type=""), _METHODS))
    where, level = "spec.priorityLevelConfiguration.name", (spec.get("priorityLevelConfiguration") or {}).get("name")
    causes += dns_subdomain(level, where) if level else [missing(where, "must reference a priority level")]
    causes += check_each(spec.get("rules"), "spec.rules", _validate_rule)
    return causes + validate_fixed_spec(schema, _FIXED_SPECS)


def validate_fixed_spec(obj: api.FlowSchema | api.PriorityLevelConfiguration, specs: dict[str, Object]) -> list[Cause]:
    """Rejects an object that has one of the names in `specs`, but another spec."""
    name, spec = obj["metadata"].get("name", ""), obj.get("spec") or {}
    return (
        [] if specs.get(name, spec) == spec else [invalid("spec", spec, f"spec of '{name}' must equal the fixed value")]
    )


def validate_status(
    obj: api.FlowSchema | api.PriorityLevelConfiguration, old: api.FlowSchema | api.PriorityLevelConfiguration
) -> list[Cause]:
    """Validates that the condition types are unique."""
    causes: list[Cause] = []
    seen: set[str] = set()
    kinds = [condition.get("type", "") for condition in obj.get("status", {}).get("conditions") or ()]
    for index, kind in enumerate(kinds):
        where = f"status.conditions[{index}].type"
        causes += unique(kind, where, seen) + ([] if kind else [missing(where, "must not be empty")])
    return causes


def _validate_rule(rule: api.PolicyRulesWithSubjects, path: str) -> Causes:
    subjects, resources, non_resources = rule.get("subjects"), rule.get("resourceRules"), rule.get("nonResourceRules")
    yield from check_each(subjects, f"{path}.subjects", _validate_subject)
    if not subjects:
        yield missing(f"{path}.subjects", "subjects must contain at least one value")
    if not resources and not non_resources:
        yield missing(path, "at least one of resourceRules and nonResourceRules has to be non-empty")
    yield from check_each(resources, f"{path}.resourceRules", _validate_resource_rule)
    yield from check_each(non_resources, f"{path}.nonResourceRules", _validate_non_resource_rule)


def _validate_subject(subject: api.FlowcontrolV1Subject, path: str) -> list[Cause]:
    kind = subject.get("kind", "")
    if kind not in _KINDS:
        return [not_supported(f"{path}.kind", kind, _KINDS)]
    field = _KINDS[kind]
    causes, where, named = [], f"{path}.{field}", subject.get(field)
    if named is None:
        causes.append(missing(where, f"{field} is required when subject kind is '{kind}'"))
    elif not named.get("name"):
        causes.append(missing(f"{where}.name"))
    elif kind == "ServiceAccount" and named["name"] != "*":
        causes += dns_subdomain(named["name"], f"{where}.name")
    if named is not None and kind == "ServiceAccount":
        causes += _validate_namespace(subject["serviceAccount"].get("namespace", ""), f"{where}.namespace")
    return causes + [
        forbidden(f"{path}.{field}", f"{field} is forbidden when subject kind is not '{other}'")
        for other, field in _KINDS.items()
        if other != kind and subject.get(field) is not None
    ]


def _validate_namespace(name: str, path: str) -> list[Cause]:
    if not name:
        return [missing(path, "must specify namespace for service account")]
    return required_string(name, path, check_dns1123_label)


def _validate_wildcard_list(values: list[str] | None, path: str, field: str, empty: str, noun: str) -> list[Cause]:
    """Validates a list that must not be empty, and must have no other items if it has "*"."""
    if not values:
        return [missing(f"{path}.{field}", empty)]
    if "*" in values and len(values) > 1:
        return [invalid(f"{path}.{field}", values, f"if '*' is present, must not specify other {noun}")]
    return []


def _validate_verbs(rule: api.ResourcePolicyRule | api.NonResourcePolicyRule, path: str) -> Causes:
    yield from _validate_wildcard_list(
        rule.get("verbs"), path, "verbs", "verbs must contain at least one value", "verbs"
    )
    verbs = rule.get("verbs") or ()
    if "*" not in verbs and not set(_VERBS).issuperset(verbs):
        yield not_supported(f"{path}.verbs", verbs, _VERBS)


def _validate_resource_rule(rule: api.ResourcePolicyRule, path: str) -> Causes:
    yield from _validate_verbs(rule, path)
    yield from _validate_wildcard_list(
        rule.get("apiGroups"), path, "apiGroups", "resource rules must supply at least one api group", "api groups"
    )
    yield from _validate_wildcard_list(
        rule.get("resources"), path, "resources", "resource rules must supply at least one resource", "resources"
    )
    namespaces = rule.get("namespaces") or ()
    if namespaces or not rule.get("clusterScope"):
        empty = "resource rules that are not cluster scoped must supply at least one namespace"
        yield from _validate_wildcard_list(rule.get("namespaces"), path, "namespaces", empty, "namespaces")
    for index, name in enumerate(() if "*" in namespaces else namespaces):
        for cause in dns_label(name, f"{path}.namespaces[{index}]"):
            intro = "each member of this list must be '*' or a DNS-1123 label; "
            before, _, why = cause.message.partition(f'"{name}": ')
            yield cause._replace(message=f'{before}"{name}": {intro}{why}')


def _validate_non_resource_rule(rule: api.NonResourcePolicyRule, path: str) -> Causes:
    empty, urls = "nonResourceURLs must contain at least one value", rule.get("nonResourceURLs") or ()
    yield from _validate_verbs(rule, path)
    yield from _validate_wildcard_list(rule.get("nonResourceURLs"), path, "nonResourceURLs", empty, "non-resource URLs")
    yield from check_each(() if "*" in urls else urls, f"{path}.nonResourceURLs", _validate_url)


def _validate_url(url: str, path: str) -> list[Cause]:
    if url == "/":
        return []
    checks = (
        (not url, "must not be empty"),
        (not url.startswith("/"), "must start with slash"),
        (" " in url, "must not contain white-space"),
        ("//" in url, "must not contain double slash"),
        ("*" in url.removesuffix("/*"), "wildcard can only do suffix matching"),
    )
    return next(([invalid(path, url, why)] for is_invalid, why in checks if is_invalid), [])


def _dangling_status(schema: api.FlowSchema) -> str:
    """Returns the status of the Dangling condition, which reports a missing priority level; "?" if it is unset."""
    conditions = (schema.get("status") or {}).get("conditions") or ()
    return next(
        (str(condition.get("status", "")) for condition in conditions if condition.get("type") == "Dangling"), "?"
    )


RESOURCE = declare(
    "flowcontrol.apiserver.k8s.io/v1 flowschemas",
    api.FlowSchema,
    table=table_of(
        NAME,
        column("PriorityLevel", "spec.priorityLevelConfiguration.name", NONE),
        column("MatchingPrecedence", "spec.matchingPrecedence"),
        column("DistinguisherMethod", "spec.distinguisherMethod.type", NONE),
        AGE,
        column("MissingPL", _dangling_status),
    ),
    tracks_generation=True,
    defaults=lambda schema: set_missing(schema.setdefault("spec", {}), "matchingPrecedence", 1000),
    prepare_create=empty_status,
    prepare_status_update=replace_status_keeping_metadata,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    validate=_validate,
    validate_status=validate_status,
)
