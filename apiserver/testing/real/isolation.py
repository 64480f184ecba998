"""Changes the objects that tests write, so that they harm nobody else, not even if a killed run leaves them behind."""

from __future__ import annotations

import copy
from collections.abc import Iterable

from apiserver.client import Client, Discovery, Object, ResourceName, discover
from apiserver.testing.commands.served_resources import ignoring_absence
from apiserver.testing.real.run import RUN_LABEL, Scope

ADMISSION_GROUP = "admissionregistration.k8s.io"
_DEFAULT_CLASS_ANNOTATIONS = (
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
    "ingressclass.kubernetes.io/is-default-class",
)
_LABELED_LIKE_THEIR_TEMPLATE = ("jobs", "replicationcontrollers")
"""The resources whose labels default to those of their pod template, but only if they have none."""


def add_run_label(resource: ResourceName, obj: Object, run_id: str) -> Object:
    """Returns a copy of an object with the label of the run."""
    labels = obj["metadata"].get("labels")
    if not labels and resource.group in ("", "batch") and resource.plural in _LABELED_LIKE_THEIR_TEMPLATE:
        # With the run's label, the server would no longer copy the labels of the template. So they are copied here.
        spec = obj.get("spec") or {}
        template = spec.get("template") or {}
        template_metadata = template.get("metadata") or {}
        labels = template_metadata.get("labels")
    labels = labels or {}
    if not isinstance(labels, dict):
        return obj  # the server will reject the malformed labels
    metadata = {**obj["metadata"], "labels": {**labels, RUN_LABEL: run_id}}
    return {**obj, "metadata": metadata}


def reject_cluster_wide_effects(resource: ResourceName, obj: Object, scope: Scope) -> None:
    """Skips the test if an object acts on the requests of all users, and has no selector by which to confine it."""
    annotations = obj["metadata"].get("annotations") or {}
    is_default_class = any(annotations.get(name) == "true" for name in _DEFAULT_CLASS_ANNOTATIONS)
    is_default_priority = resource.plural == "priorityclasses" and obj.get("globalDefault")
    if resource.plural == "apiservices" and (obj.get("spec") or {}).get("service"):
        effect = "would block the deletion of all namespaces while its server is down"
    elif is_default_class or is_default_priority:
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

    Namespaced objects are selected by the label of their namespace. So a webhook also sees the objects that controllers
    create there, such as the pods of a Deployment. A namespaceSelector does not apply to cluster-scoped objects, so these
    are selected by their own label.

    An object of any other kind is returned unchanged.
    """
    if resource.group != ADMISSION_GROUP:
        return obj
    obj = copy.deepcopy(obj)
    discovery = await discover(client)
    for matcher, rules in await _list_matchers(client, resource, obj):
        scopes: set[str] = set()
        for rule in rules:
            scopes.update(_find_scopes(rule, discovery))
        if len(scopes) > 1:
            # The cluster-scoped resources need an objectSelector. But that selector would also apply to the namespaced
            # ones, and would silently exclude the pods of a Deployment, which lack the run's label.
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

    # A policy has its selectors and its rules in `matchConstraints`.
    spec = obj.get("spec") or {}
    if not resource.plural.endswith("bindings"):
        constraints = spec.get("matchConstraints")
        if not constraints:
            return []
        return [(constraints, constraints.get("resourceRules") or [])]

    # A binding has them in `matchResources`, which is optional. Without rules, it matches what its policy matches.
    if not spec.get("matchResources"):
        spec["matchResources"] = {}
    matcher = spec["matchResources"]
    rules = matcher.get("resourceRules") or []
    if not rules and spec.get("policyName"):
        policies = resource._replace(plural=resource.plural.replace("policybindings", "policies"))
        with ignoring_absence():  # a policy that the tests create later has its own selectors
            policy = await client.get(policies, spec["policyName"])
            rules = policy["spec"]["matchConstraints"]["resourceRules"]
    return [(matcher, rules)]


def _find_scopes(rule: Object, discovery: Discovery) -> Iterable[str]:
    """Yields "Namespaced" or "Cluster" for the resources that a rule matches; both for one that may be either."""
    if rule.get("scope") == "Namespaced":
        yield "Namespaced"
        return
    groups = rule.get("apiGroups") or ()
    for entry in rule.get("resources") or ():
        plural, _, _ = entry.partition("/")  # an entry may name a subresource, such as "pods/status"
        served = []
        for resource in discovery.resources:
            is_in_groups = resource.name.group in groups or "*" in groups
            if is_in_groups and resource.name.plural == plural:
                served.append(resource)
        if plural == "namespaces" and served:
            continue  # either selector applies to the labels of a Namespace
        if rule.get("scope") == "Cluster":
            yield "Cluster"
        elif served:
            for resource in served:
                yield "Namespaced" if resource.namespaced else "Cluster"
        else:  # a wildcard, or a CRD that may be installed later
            yield from ("Namespaced", "Cluster")


def _require_label(matcher: Object, field: str, run_id: str) -> None:
    """Makes the selector `matcher[field]` also require the label of the run, unless it already does."""
    requirement = {"key": RUN_LABEL, "operator": "In", "values": [run_id]}
    selector = matcher.get(field) or {}
    expressions = selector.get("matchExpressions") or []
    if requirement not in expressions:
        matcher[field] = {**selector, "matchExpressions": [*expressions, requirement]}
