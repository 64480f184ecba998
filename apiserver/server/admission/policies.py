"""Logic shared by mutating and validating admission policies: bindings, parameters and CEL variables.

A policy applies to a request if one of its bindings matches. A binding may select parameters, which are objects of the policy's
paramKind. The policy is then evaluated once for each parameter object.

Upstream: apiserver/pkg/admission/plugin/policy/generic.
"""

# ruff: noqa: PLC0415 - CEL is slow to load

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cached_property, partial
from typing import Any, NamedTuple

from apiserver.objects import api
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.meta import Object, label_selector_of, split_api_version
from apiserver.server.admission.chain import Attributes
from apiserver.server.admission.matching import AdmissionMatcher, Conditions, UndecidedCheckError
from apiserver.server.admission.mutating import VersionedObjects
from apiserver.server.admission.reviews import build_request
from apiserver.server.auth import ALL_AUTHENTICATED, AuthorizationRequest, Decide, Decision, service_account_user

VersionsOf = Callable[[Resource], Sequence[Resource]]
Decisions = dict[object, Decision]
"""The results of the checks that the expressions about one request have made."""


_EVERYTHING: api.NamedRuleWithOperations = {
    "operations": ["*"],
    "apiGroups": ["*"],
    "apiVersions": ["*"],
    "resources": ["*/*"],
}


class ConfigurationError(Exception):
    """A policy or binding cannot be used for a request."""


class Binding:
    """A binding of either kind. That of a mutating policy has the same fields, except validationActions."""

    def __init__(self, source: api.ValidatingAdmissionPolicyBinding) -> None:
        spec = source["spec"]
        self.name: str = source["metadata"]["name"]
        self.policy_name: str = spec.get("policyName") or ""
        self.actions: list[str] = spec.get("validationActions") or []
        self.reference: api.ParamRef | None = spec.get("paramRef")
        match = spec.get("matchResources")
        self.matcher = (
            None
            if match is None
            else AdmissionMatcher({**match, "resourceRules": match.get("resourceRules") or [_EVERYTHING]})
        )


class AdmissionPolicy[Spec: (api.MutatingAdmissionPolicySpec, api.ValidatingAdmissionPolicySpec)]:
    """A policy and its bindings. Each expression is compiled when it is first needed."""

    def __init__(self, name: str, spec: Spec, bindings: Iterable[Binding]) -> None:
        self.spec: Spec = spec
        self.name = name
        self.matcher: AdmissionMatcher = AdmissionMatcher(self.spec.get("matchConstraints") or {})
        self.ignores_failures = self.spec.get("failurePolicy") == "Ignore"
        self.parameter_kind: api.ParamKind | None = self.spec.get("paramKind")
        self._conditions = Conditions(self.spec.get("matchConditions"), has_params=self.parameter_kind is not None)
        self._compiled: dict[str, Any] = {}
        self.bindings = tuple(binding for binding in bindings if binding.policy_name == self.name)

    @cached_property
    def expressions(self) -> Any:
        from apiserver.objects.kinds.admissionregistration.policy_expressions import PolicyExpressions

        return PolicyExpressions(self.spec)

    def list_deciding_expressions(self) -> Iterator[str]:
        """Yields the expressions that can deny or change a request that meets the matchConditions. Messages cannot."""
        spec: Any = self.spec  # each kind of policy has only some of these fields
        for item in (*(spec.get("variables") or ()), *(spec.get("validations") or ())):
            yield item["expression"]
        for annotation in spec.get("auditAnnotations") or ():
            yield annotation["valueExpression"]
        for mutation in spec.get("mutations") or ():
            yield mutation["jsonPatch" if mutation["patchType"] == "JSONPatch" else "applyConfiguration"]["expression"]

    async def meets_conditions(self, attributes: Attributes, variables: Object) -> bool:
        """Returns whether all matchConditions are true for a request. Raises MatchConditionError."""
        attributes.note_expressions(self._conditions.expressions)
        if not await self._conditions.all_match(variables):
            return False
        attributes.note_expressions(self.list_deciding_expressions())
        return True

    def compile(self, expression: str) -> Any:
        """Compiles a CEL expression, once. Raises ValueError."""
        compiled = self._compiled.get(expression)
        if compiled is None:
            compiled = self._compiled[expression] = self.expressions.compile(expression)
        return compiled


class PolicyInvocation[Spec: (api.MutatingAdmissionPolicySpec, api.ValidatingAdmissionPolicySpec)](NamedTuple):
    """One evaluation of a policy for a request.

    Attributes:
        policy: The policy to evaluate.
        version: The version in which the policy receives the objects.
        binding: The matching binding, or None if the policy is misconfigured.
        params: The parameter object, or None.
        error: The reason why the evaluation is impossible, or "".
    """

    policy: AdmissionPolicy[Spec]
    version: Resource
    binding: Binding | None
    params: Object | None = None
    error: str = ""


class Policies[Spec: (api.MutatingAdmissionPolicySpec, api.ValidatingAdmissionPolicySpec)]:
    """The policies of one kind, in the order of their names."""

    def __init__(self, versions_of: VersionsOf, decide: Decide) -> None:
        """Creates an empty set. `versions_of` is `ObjectLister.versions_of`; `decide` is the server's authorizer."""
        self._versions_of = versions_of
        self._decide = decide
        self._sources: list[Object] = []
        self._bindings: list[Binding] = []
        self._policies: tuple[AdmissionPolicy[Spec], ...] = ()

    def configure(self, policies: Iterable[Object]) -> None:
        """Replaces all policies. Call `Chain.clear` afterward."""
        self._sources = sorted(policies, key=lambda policy: str(policy["metadata"]["name"]))
        self._combine()

    def configure_bindings(self, bindings: Iterable[api.ValidatingAdmissionPolicyBinding]) -> None:
        """Replaces all bindings. Call `Chain.clear` afterward."""
        self._bindings = sorted(map(Binding, bindings), key=lambda binding: binding.name)
        self._combine()

    def _combine(self) -> None:
        policies = (
            AdmissionPolicy(source["metadata"]["name"], source["spec"], self._bindings) for source in self._sources
        )
        self._policies = tuple(policy for policy in policies if policy.bindings)

    def may_apply(self, operation: str, resource: Resource, subresource: str) -> bool:
        versions = self._versions_of(resource)
        return any(policy.matcher.may_match(operation, versions, subresource) for policy in self._policies)

    async def find_invocations(self, attributes: Attributes) -> list[PolicyInvocation[Spec]]:
        invocations: list[PolicyInvocation[Spec]] = []
        for policy in self._policies:
            version = await policy.matcher.find_version(attributes)
            if version is None:
                continue
            try:
                kind = _find_kind(policy, attributes)
            except ConfigurationError as error:
                invocations.append(
                    PolicyInvocation(policy, version, None, error=f"failed to configure policy: {error}")
                )
                continue
            for binding in policy.bindings:
                if binding.matcher is not None and await binding.matcher.find_version(attributes) is None:
                    continue
                try:
                    params = await _find_params(binding, kind, attributes)
                except ConfigurationError as error:
                    invocations.append(
                        PolicyInvocation(policy, version, binding, error=f"failed to configure binding: {error}")
                    )
                    continue
                invocations += [PolicyInvocation(policy, version, binding, param) for param in params]
        return invocations


# Parameters -----------------------------------------------------------------------------------------------------------


def _find_kind(policy: AdmissionPolicy, attributes: Attributes) -> Resource | None:
    """Returns the resource of the policy's parameters, or None if it has no parameters. Raises ConfigurationError."""
    kind = policy.parameter_kind
    if kind is None:
        return None
    resource = attributes.objects.find_kind(kind["apiVersion"], kind["kind"])
    if resource is None:
        group, version = split_api_version(kind["apiVersion"])
        gvk = f"{group}/{version}, Kind={kind['kind']}"
        raise ConfigurationError(f"failed to find resource referenced by paramKind: '{gvk}'")
    return resource


async def _find_params(binding: Binding, kind: Resource | None, attributes: Attributes) -> list[Object | None]:
    """Returns the parameter objects that a binding selects; [None] for a policy without parameters.

    Raises ConfigurationError.
    """
    reference = binding.reference
    if kind is None or reference is None:
        return [None]
    namespace = ""
    if kind.namespaced:
        namespace = reference.get("namespace") or attributes.namespace
        if not namespace:
            raise ConfigurationError(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
            )
    elif reference.get("namespace"):
        raise ConfigurationError("paramRef.namespace must not be provided for a cluster-scoped `paramKind`")
    objects = attributes.objects
    if attributes.trace is not None:
        attributes.trace.parameters.add((kind.storage_prefix, namespace, reference.get("name") or ""))
    if kind.conversion is not None:
        attributes.note_outside_call()
    if reference.get("name"):
        one = await objects.find_cached(kind.full_name, namespace, reference["name"])
        params = [] if one is None else [one]
    else:
        selector = label_selector_of(reference.get("selector") or {})
        known = await objects.list_cached(kind.full_name, namespace)
        params = [param for param in known if selector.matches(param["metadata"].get("labels") or {})]
    if not params and reference.get("parameterNotFoundAction") == "Deny":
        raise ConfigurationError("no params found for policy binding with `Deny` parameterNotFoundAction")
    return [await objects.convert(param, kind.stored, kind) for param in params]


# Expressions ----------------------------------------------------------------------------------------------------------


async def build_activation(
    attributes: Attributes,
    version: Resource,
    decide: Decide,
    objects: VersionedObjects | None = None,
    *,
    decisions: Decisions | None = None,
) -> Object:
    """Returns the CEL variables that every expression about a request can use.

    `decide` is the server's authorizer. `objects` may have the objects in `version` already. Activations that share
    `decisions` ask only once for equal checks. Use the variables within `evaluate_with_budget`.
    """
    from apiserver.objects.meta.cel import CelAuthorizer, CheckResult, ResourceCheck

    known = {} if decisions is None else decisions

    async def ask(key: object, access: AuthorizationRequest) -> None:
        attributes.note_outside_call()
        known[key] = await decide(access)

    def authorize(*, account: tuple[str, str] | None = None, **fields: Any) -> CheckResult:
        user = attributes.options.user
        if account is not None:  # nobody has authenticated it, so it lacks that group
            user = service_account_user(*account)
            user = user._replace(groups=tuple(group for group in user.groups if group != ALL_AUTHENTICATED))
        access = AuthorizationRequest(user, version="*", needs_reason=True, **fields)
        key = (account, *access[1:])  # a User is not hashable
        if key not in known:
            raise UndecidedCheckError(partial(ask, key, access))
        decision = known[key]
        return CheckResult(decision.allowed, decision.reason, decision.error)

    objects = objects or VersionedObjects(attributes)
    await objects.convert(version)
    resource = attributes.resource
    return {
        "object": objects.obj,
        "oldObject": objects.old,
        "request": build_request(attributes, version),
        "namespaceObject": await _find_namespace(attributes),
        "authorizer": CelAuthorizer(authorize),
        "authorizer.requestResource": ResourceCheck(
            authorize,
            group=resource.group,
            resource=resource.plural,
            subresource=attributes.subresource,
            namespace=attributes.request_namespace,
            name=attributes.name,
        ),
    }


async def _find_namespace(attributes: Attributes) -> Object | None:
    if not attributes.resource.namespaced:
        return None
    from apiserver.objects.meta.cel import parse_timestamp

    namespace = await attributes.find_namespace()
    if namespace is None:
        return None
    metadata: Object = {("UID" if key == "uid" else key): value for key, value in namespace["metadata"].items()}
    for field in ("creationTimestamp", "deletionTimestamp"):
        if metadata.get(field):
            metadata[field] = parse_timestamp(metadata[field])
    return {**namespace, "metadata": metadata}


class Variables(dict[str, Any]):
    """The CEL variable `variables`: the policy's own variables, each evaluated lazily and once."""

    def __init__(self, compiled: dict[str, Any], data: Object, budget: Any) -> None:
        super().__init__()
        self._compiled = compiled
        self._data = data
        self._budget = budget
        self._errors: dict[str, ValueError] = {}

    def __contains__(self, name: object) -> bool:
        return name in self._compiled

    def __missing__(self, name: str) -> Any:
        if name in self._errors:
            raise self._errors[name].with_traceback(None)
        try:
            value = self[name] = self._compiled[name].evaluate(self._data, self._budget)
        except ValueError as error:
            self._errors[name] = error
            raise
        return value


def with_variables(policy: AdmissionPolicy, data: Object, budget: Any) -> Object:
    """Returns a copy of `data` with the policy's own variables added."""
    activation = dict(data)
    activation["variables"] = Variables(policy.expressions.variables, activation, budget)
    return activation
