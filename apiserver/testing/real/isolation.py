"""Changes the objects that tests write, so that they harm nobody else, not even if a killed run leaves them behind."""

from __future__ import annotations

import copy
from collections.abc import Iterable

from apiserver.client import Client, Discovery, Object, ResourceName, discover
from apiserver.testing.real.run import RUN_LABEL, Scope
from apiserver.testing.served_resources import ignoring_absence

ADMISSION_GROUP = "admissionregistration.k8s.io"
_DEFAULT_CLASS_ANNOTATIONS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
    "ingressclass.kubernetes.io/is-default-class",
)
_LABELLED_LIKE_THEIR_TEMPLATE = ("jobs", "replicationcontrollers")
"""The resources whose labels default to those of their pod template, but only if they have none."""


def add_run_label(resource: ResourceName, obj: Object, run_id: str) -> Object:
    """Returns a copy of an object with the label of the run."""
    labels = obj["metadata"].get("labels")
    if not labels and resource.group in ("", "batch") and resource.plural in _LABELLED_LIKE_THEIR_TEMPLATE:
        labels = (((obj.get("spec") or {}).get("template") or {}).get("metadata") or {}).get("labels")
    if not isinstance(labels or {}, dict):
        return obj  # the server rejects it
    return {**obj, "metadata": {**obj["metadata"], "labels": {**(labels or {}), RUN_LABEL: run_id}}}


def reject_cluster_wide_effects(resource: ResourceName, obj: Object, scope: Scope) -> None:
    """Skips the test if an object acts on the requests of all users, and has no selector by which to confine it."""
    annotations = obj["metadata"].get("annotations") or {}
    if resource.plural == "apiservices" and (obj.get("spec") or {}).get("service"):
        effect = "would block the deletion of all namespaces while its server is down"
    elif (resource.plural == "priorityclasses" and obj.get("globalDefault")) or any(
        annotations.get(name) == "true" for name in _DEFAULT_CLASS_ANNOTATIONS
    ):
        effect = "would become the default of all users"
    elif (resource.group, resource.plural) == ("", "nodes"):
        effect = "would get the pods of all users, which are lost with it"
    elif (resource.group, resource.plural) == ("flowcontrol.apiserver.k8s.io", "flowschemas"):
        effect = "could throttle the requests of all users"
    elif resource.plural == "devicetaintrules":
        effect = "would taint devices for all users, and could evict their pods"
    else:
        return
    scope.skip(f"{resource.plural}/{obj['metadata'].get('name', '')} {effect}; this needs the fake cluster")


async def confine_admission(client: Client, resource: ResourceName, obj: Object, scope: Scope) -> Object:
    """Returns a copy of a webhook configuration, a policy or a binding that matches only the objects of the run.

    It selects the run's namespaces, so it also sees what controllers create there. A namespaceSelector does not apply
    to cluster-scoped objects; these are selected by their own label. Other objects are returned as they are.
    """
    if resource.group != ADMISSION_GROUP:
        return obj
    obj = copy.deepcopy(obj)
    discovery = await discover(client)
    for matcher, rules in await _list_matchers(client, resource, obj):
        scopes = {name for rule in rules for name in _find_scopes(rule, discovery)}
        if len(scopes) > 1:  # an objectSelector would silently exclude the pods of a Deployment
            scope.skip(
                f"the rules of {resource.plural}/{obj['metadata'].get('name', '')} may match both namespaced and "
                "cluster-scoped resources, so they cannot be confined to the tests; set their `scope`"
            )
        _require_label(matcher, "namespaceSelector", scope.run.id)
        if "Cluster" in scopes:
            _require_label(matcher, "objectSelector", scope.run.id)
    return obj


async def _list_matchers(client: Client, resource: ResourceName, obj: Object) -> list[tuple[Object, list[Object]]]:
    """Returns each part of the object that has selectors, with the rules that say which resources it matches."""
    if resource.plural.endswith("webhookconfigurations"):
        return [(webhook, webhook.get("rules") or []) for webhook in obj.get("webhooks") or ()]
    spec = obj.get("spec") or {}
    if not resource.plural.endswith("bindings"):
        constraints = spec.get("matchConstraints")
        return [(constraints, constraints.get("resourceRules") or [])] if constraints else []
    matcher = spec["matchResources"] = spec.get("matchResources") or {}
    rules = matcher.get("resourceRules") or []
    if not rules and spec.get("policyName"):
        policies = resource._replace(plural=resource.plural.replace("policybindings", "policies"))
        with ignoring_absence():  # a policy that the tests create later has its own selectors
            rules = (await client.get(policies, spec["policyName"]))["spec"]["matchConstraints"]["resourceRules"]
    return [(matcher, rules)]


def _find_scopes(rule: Object, discovery: Discovery) -> Iterable[str]:
    """Yields "Namespaced" or "Cluster" for the resources that a rule matches; both for one that may be either."""
    if rule.get("scope") == "Namespaced":
        yield "Namespaced"
        return
    groups = rule.get("apiGroups") or ()
    for plural in (entry.partition("/")[0] for entry in rule.get("resources") or ()):
        served = [
            resource
            for resource in discovery.resources
            if plural == resource.name.plural and (resource.name.group in groups or "*" in groups)
        ]
        if plural == "namespaces" and served:
            continue  # either selector applies to the labels of a Namespace
        if rule.get("scope") == "Cluster":
            yield "Cluster"
        elif served:
            yield from ("Namespaced" if resource.namespaced else "Cluster" for resource in served)
        else:  # a wildcard, or a CRD that may be installed later
            yield from ("Namespaced", "Cluster")


def _require_label(matcher: Object, field: str, run_id: str) -> None:
    requirement = {"key": RUN_LABEL, "operator": "In", "values": [run_id]}
    selector = matcher.get(field) or {}
    expressions = selector.get("matchExpressions") or []
    if requirement not in expressions:
        matcher[field] = {**selector, "matchExpressions": [*expressions, requirement]}
