"""The RBAC bootstrap policy: the default roles and role bindings of a cluster.

bootstrap_policy.json contains them in a short form. When a server starts, `reconcile` adds missing rules and subjects
to the existing objects, and keeps additions by users. Objects with the annotation autoupdate: "false" are not changed.

Upstream: plugin/pkg/auth/authorizer/rbac/bootstrappolicy.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from apiserver.features import is_enabled
from apiserver.objects.meta import Object
from apiserver.server.auth.escalation import find_missing
from apiserver.server.auth.rbac import GROUP, PolicyRule

API_VERSION = f"{GROUP}/v1"
AUTOUPDATE = "rbac.authorization.kubernetes.io/autoupdate"
_TABLE = files("apiserver.server.auth") / "bootstrap_policy.json"
_CONDITION = re.compile(r" (?P<keyword>if|unless) (?P<feature>\w+)$")

_READ = ["get", "list", "watch"]
_WRITE = ["create", "delete", "deletecollection", "patch", "update"]
_VERBS = {"R": _READ, "W": _WRITE, "RW": sorted(_READ + _WRITE)}
_EVENTS: PolicyRule = {
    "apiGroups": ["", "events.k8s.io"],
    "resources": ["events"],
    "verbs": ["create", "patch", "update"],
}


def parse_rule(short_form: str) -> PolicyRule:
    """Parses a rule in the short form, such as "get,list core pods". See `about` in bootstrap_policy.json."""
    if short_form == "events":
        return {field: list(values) for field, values in _EVENTS.items()}
    verbs, groups, resources, *names = short_form.split(" ")
    rule: PolicyRule = {}
    if groups == "url":
        rule["nonResourceURLs"] = resources.split(",")
    else:
        rule["apiGroups"] = ["" if group == "core" else group for group in groups.split(",")]
        rule["resources"] = resources.split(",")
    if names:
        rule["resourceNames"] = names[0].split(",")
    rule["verbs"] = list(_VERBS.get(verbs) or verbs.split(","))
    return rule


def _parse_rules(short_forms: list[str]) -> list[PolicyRule]:
    """Parses the rules of a role, without those whose condition is false in the current cluster."""
    rules = []
    for short_form in short_forms:
        condition = _CONDITION.search(short_form)
        if condition is None:
            rules.append(parse_rule(short_form))
        elif is_enabled(condition["feature"]) == (condition["keyword"] == "if"):
            rules.append(parse_rule(short_form[: condition.start()]))
    return rules


def _object(kind: str, namespace: str, name: str, labels: dict[str, str], **rest: Any) -> Object:
    metadata: Object = {
        "name": name,
        "labels": {"kubernetes.io/bootstrapping": "rbac-defaults", **labels},
        "annotations": {AUTOUPDATE: "true"},
    }
    if namespace:
        metadata["namespace"] = namespace
    return {"kind": kind, "apiVersion": API_VERSION, "metadata": metadata, **rest}


def _binding(kind: str, namespace: str, name: str, entry: list[str]) -> Object:
    role, *subjects = entry
    reference = {"apiGroup": GROUP, "kind": kind.removesuffix("Binding"), "name": role}
    obj = _object(kind, namespace, name, {}, roleRef=reference)
    parsed: list[Object] = []
    for subject in subjects:
        subject_kind, _, subject_name = subject.partition(" ")
        if subject_kind == "ServiceAccount":
            account_namespace, _, account = subject_name.partition("/")
            parsed.append({"kind": subject_kind, "name": account, "namespace": account_namespace})
        else:
            parsed.append({"kind": subject_kind, "apiGroup": GROUP, "name": subject_name})
    if parsed:
        obj["subjects"] = parsed
    return obj


def build_bootstrap_policy(*, for_node_join: bool = False) -> Iterator[Object]:
    """Yields all roles, and then the bindings. `for_node_join` adds those that let nodes join with kubeadm."""
    table = json.loads(_TABLE.read_text(encoding="utf-8"))
    if for_node_join:
        for section, added in table["joining"].items():
            for name, value in added.items():
                table[section][name] = {**table[section][name], **value} if isinstance(value, dict) else value
    absent = {name for name, gate in table["gated"].items() if not is_enabled(gate)}

    def labels_of(name: str) -> dict[str, str]:
        to = table["aggregatedTo"].get(name)
        return {f"{GROUP}/aggregate-to-{to}": "true"} if to else {}

    for name, to in table["aggregated"].items():
        selector = {"matchLabels": {f"{GROUP}/aggregate-to-{to}": "true"}}
        rule = {"clusterRoleSelectors": [selector]}
        yield _object("ClusterRole", "", name, labels_of(name), aggregationRule=rule, rules=None)
    controllers = {f"system:controller:{name}": rules for name, rules in table["controllers"].items()}
    for name, rules in {**table["clusterRoles"], **controllers}.items():
        if name not in absent:
            yield _object("ClusterRole", "", name, labels_of(name), rules=_parse_rules(rules))
    for namespace, roles in table["roles"].items():
        for name, rules in roles.items():
            yield _object("Role", namespace, name, {}, rules=_parse_rules(rules))
    bindings = {
        f"system:controller:{name}": [f"system:controller:{name}", f"ServiceAccount kube-system/{name}"]
        for name in table["controllers"]
    }
    for name, entry in {**table["clusterRoleBindings"], **bindings}.items():
        if name not in absent:
            yield _binding("ClusterRoleBinding", "", name, entry)
    for namespace, entries in table["roleBindings"].items():
        for name, entry in entries.items():
            yield _binding("RoleBinding", namespace, name, entry)


def read_default_role(name: str) -> list[PolicyRule]:
    """Returns the rules of a default ClusterRole."""
    return _parse_rules(json.loads(_TABLE.read_text(encoding="utf-8"))["clusterRoles"][name])


def reconcile(wanted: Object, stored: Object) -> Object | None:
    """Returns a copy of `stored` with the missing rules, subjects and metadata of `wanted`; None if nothing changes."""
    metadata = stored["metadata"]
    if (metadata.get("annotations") or {}).get(AUTOUPDATE) == "false":
        return None
    result = {**stored, "metadata": {**metadata}}
    for field in ("labels", "annotations"):
        result["metadata"][field] = {**(metadata.get(field) or {}), **wanted["metadata"][field]}
    if wanted.get("rules"):
        result["rules"] = (stored.get("rules") or []) + find_missing(stored.get("rules") or [], wanted["rules"])
    for field in ("aggregationRule", "roleRef"):
        if field in wanted:
            result[field] = wanted[field]
    if "roleRef" in wanted:
        known = stored.get("subjects") or []
        result["subjects"] = known + [subject for subject in wanted.get("subjects") or () if subject not in known]
        if not result["subjects"]:
            del result["subjects"]
    return None if result == stored else result
