"""Matches requests against the rules, selectors and matchConditions of admission webhooks and policies.

    rules         operation, group, version, resource, subresource and scope
    selectors     labels of the namespace, and of the new or the old object
    conditions    CEL expressions, all of which must be true

Unless matchPolicy is Exact, a rule for one version of a resource also matches requests for other versions. Then the webhook or
policy gets the object in the version of the rule.

Upstream: apiserver/pkg/admission/plugin/webhook (generic, predicates, matchconditions).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple, TypeVar

from apiserver.errors import not_found
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import LARGE_BYTES, Object, label_selector_of, offload
from apiserver.server.admission.chain import UPDATE, Attributes

EXEMPT_GROUP = "admissionregistration.k8s.io"
"""Webhooks and policies do not apply to this group: otherwise nobody could delete one that rejects everything."""


class MatchRule(NamedTuple):
    """A rule of a webhook or policy.

    operations  such as "CREATE"; "*": all
    groups      API groups; "*": all
    versions    of the groups; "*": all
    resources   "pods", "pods/status", "*/scale", "*" (no subresources) or "*/*"
    scope       "Namespaced", "Cluster" or "*"
    names       of objects; none: all
    """

    operations: Sequence[str]
    groups: Sequence[str]
    versions: Sequence[str]
    resources: Sequence[str]
    scope: str
    names: Sequence[str]

    def matches(self, operation: str, resource: Resource, subresource: str) -> bool:
        return (
            _has(self.operations, operation)
            and _has(self.groups, resource.group)
            and _has(self.versions, resource.version)
            and self.scope in ("*", "Namespaced" if resource.namespaced else "Cluster")
            and any(_names(text, resource.plural, subresource) for text in self.resources)
        )


def _has(said: Sequence[str], value: str) -> bool:
    return "*" in said or value in said


def _names(text: str, plural: str, subresource: str) -> bool:
    resource, _, part = text.partition("/")
    return resource in ("*", plural) and part in ("*", subresource)


def _parse_rules(rules: Iterable[Object] | None) -> tuple[MatchRule, ...]:
    return tuple(
        MatchRule(
            rule.get("operations") or (), rule.get("apiGroups") or (), rule.get("apiVersions") or (),
            rule.get("resources") or (), rule.get("scope") or "*", rule.get("resourceNames") or (),
        )
        for rule in rules or ()
    )  # fmt: skip


def _is_own_write(operation: str, resource: Resource, subresource: str) -> bool:
    """Whether this is an update by the server for a subresource that clients can only create, such as pods/binding."""
    part = resource.find_subresource(subresource) if operation == UPDATE and subresource else None
    return part is not None and not {"patch", "update"} & set(part.verbs)


class AdmissionMatcher:
    """The rules and selectors of a webhook, or the `matchConstraints` or `matchResources` of a policy."""

    def __init__(self, match: Object) -> None:
        """`match` has already been defaulted."""
        self._rules = _parse_rules(match.get("rules") or match.get("resourceRules"))
        self._excluded = _parse_rules(match.get("excludeResourceRules"))
        self._is_exact = match.get("matchPolicy") == "Exact"
        self._namespaces = label_selector_of(match.get("namespaceSelector") or {})
        self._objects = label_selector_of(match.get("objectSelector") or {})

    def may_match(self, operation: str, versions: Iterable[Resource], subresource: str) -> bool:
        """Whether any request for the resource, in any version, can match. The result is cached (`Chain`)."""
        if any(version.group == EXEMPT_GROUP or _is_own_write(operation, version, subresource) for version in versions):
            return False
        return any(rule.matches(operation, version, subresource) for version in versions for rule in self._rules)

    async def find_version(self, attributes: Attributes) -> Resource | None:
        """The version in which the webhook or policy gets the object, or None if the request does not match.

        Raises NotFound for a missing namespace.
        """
        if self._find(self._excluded, attributes) is not None:
            return None
        version = self._find(self._rules, attributes)
        if version is None or not await self._matches_namespace(attributes) or not self._matches_object(attributes):
            return None
        return version

    def _find(self, rules: Sequence[MatchRule], attributes: Attributes) -> Resource | None:
        asked, name = attributes.asked, attributes.name
        versions = [asked]
        if not self._is_exact:
            versions += [each for each in attributes.objects.versions_of(asked) if each is not asked]
        for version in versions:
            for rule in rules:
                if rule.names and name not in rule.names:
                    continue
                if rule.matches(attributes.operation, version, attributes.subresource):
                    return version
        return None

    async def _matches_namespace(self, attributes: Attributes) -> bool:
        if self._namespaces.is_everything:
            return True
        resource, obj = attributes.resource, attributes.obj
        if resource.plural == "namespaces" and not resource.group:
            if obj is None or attributes.subresource:
                obj = attributes.old
            return self._namespaces.matches(_labels(obj))
        if not resource.namespaced:
            return True
        namespace = await attributes.find_namespace()
        if namespace is None:
            raise not_found("", "namespaces", attributes.namespace)
        return self._namespaces.matches(_labels(namespace))

    def _matches_object(self, attributes: Attributes) -> bool:
        if self._objects.is_everything:
            return True
        states = (attributes.obj, attributes.old)
        return any(state is not None and self._objects.matches(_labels(state)) for state in states)


def _labels(obj: Object | None) -> Mapping[str, str]:
    return ((obj or {}).get("metadata") or {}).get("labels") or {}


async def objects_in(version: Resource, attributes: Attributes) -> tuple[Object | None, Object | None]:
    """The new and the old object in the version that `find_version` returned."""
    resource = attributes.resource
    obj = attributes.obj
    old = attributes.old
    if version is resource:
        return obj, old
    convert = attributes.objects.convert
    return (
        None if obj is None else await convert(obj, resource, version),
        None if old is None else await convert(old, resource, version),
    )


# Conditions -----------------------------------------------------------------------------------------------------------


class MatchConditionError(Exception):
    """A condition could not be evaluated."""


T = TypeVar("T")

QUICK_COST = 50_000
"""The maximum CEL cost that is evaluated in the event loop: a few milliseconds."""


async def within_limits(evaluate: Callable[[Any], T]) -> T:
    """Calls a function that evaluates CEL expressions with a cost Budget. If it is too expensive, reruns it in a
    thread.
    """
    from apiserver.objects.meta.cel import Budget

    quick = Budget(QUICK_COST)
    try:
        found = evaluate(quick)
    except Exception:
        if quick.left >= 0:
            raise
    else:
        if quick.left >= 0:
            return found
    return await offload(LARGE_BYTES + 1, evaluate, Budget())


class Conditions:
    """The `matchConditions` of a webhook or policy. has_params: whether they can use the variable `params`."""

    def __init__(self, conditions: Iterable[Object] | None, *, has_params: bool = False) -> None:
        self._texts = [condition["expression"] for condition in conditions or ()]
        self._has_params = has_params

    async def hold(self, variables: Mapping[str, Any]) -> bool:
        """Whether all conditions are true. variables: see kinds/admissionregistration/expressions.py.

        The namespace is always null for them, as in Kubernetes (webhook/matchconditions). Raises MatchConditionError if one
        fails and none is false.
        """
        return not self._texts or await within_limits(partial(self._ask, {**variables, "namespaceObject": None}))

    def _ask(self, variables: Object, budget: Any) -> bool:
        from apiserver.objects.kinds.admissionregistration.expressions import compile_condition  # few servers need it
        from apiserver.objects.meta.cel import CostError

        problems = []
        for text in self._texts:
            try:
                if not compile_condition(text, self._has_params).evaluate(variables, budget):
                    return False
            except (ValueError, CostError) as error:  # ValueError: another server has accepted an invalid expression
                problems.append(f"expression '{text}' resulted in error: {error}")
        if problems:
            raise MatchConditionError(problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]")
        return True
