"""ValidatingAdmissionPolicy admission plugin: CEL expressions validate requests.

A failure denies the request, or causes a warning or an audit annotation. Upstream:
apiserver/pkg/admission/plugin/policy/validating.
"""

from __future__ import annotations

import json
from functools import partial
from typing import Any, NamedTuple

from apiserver.errors import StatusError
from apiserver.objects.kinds import Resource
from apiserver.objects.meta import Object
from apiserver.server.admission.chain import CONNECT, CREATE, DELETE, UPDATE, Attributes, Plugin, PluginStep, reject
from apiserver.server.admission.matching import MatchConditionError, within_limits
from apiserver.server.admission.policies import AdmissionPolicy, Case, Policies, build_activation, with_variables

OUT_OF_BUDGET = "validation failed due to running out of cost budget, no further validation rules will be run"
MAX_MESSAGE = 5 * 1024
MAX_ANNOTATION = 10 * 1024
MAX_NOTED = 50
"""Maximum number of failures in the audit annotation."""
FAILURES = "validation.policy.admission.k8s.io/validation_failure"

_CODES = {"Unauthorized": 401, "Forbidden": 403, "RequestEntityTooLarge": 413, "Invalid": 422}


class ValidationFailure(NamedTuple):
    """A failed validation. at: its index in the policy. is_certain: rejects the request whatever the binding's actions are."""

    message: str
    reason: str = "Invalid"
    at: int = 0
    is_certain: bool = False


class PolicyResult(NamedTuple):
    """The result of a policy. notes: its audit annotations, by key."""

    failures: list[ValidationFailure]
    notes: dict[str, str]


class ValidatingPolicies(Policies):
    def build_plugin(self) -> Plugin:
        step = PluginStep(self.validate, (CREATE, UPDATE, DELETE, CONNECT), concerns=self.concern)
        return Plugin("ValidatingAdmissionPolicy", validate=(step,))

    async def validate(self, attributes: Attributes) -> None:
        """Evaluates all policies. Raises the first denial."""
        denials: list[tuple[str, str]] = []  # (message, reason)
        noted: list[Object] = []
        notes: dict[str, list[str]] = {}
        shown: dict[Resource, Object] = {}
        for case in await self.find_cases(attributes):
            policy, binding = case.policy, case.binding
            if case.version not in shown and not case.error:
                shown[case.version] = await build_activation(attributes, case.version, self._decide)
            judgement = await _evaluate_case(case, shown.get(case.version, {}))
            for key, value in judgement.notes.items():
                values = notes.setdefault(f"{policy.name}/{key}", [])
                values += [] if value in values else [value]
            for failure in judgement.failures:
                where = f" with binding '{binding.name}'" if binding is not None else ""
                actions = ["Deny"] if binding is None or failure.is_certain else binding.actions
                if "Deny" in actions:
                    what = f"ValidatingAdmissionPolicy '{policy.name}'{where} denied request: {failure.message}"
                    denials.append((what, failure.reason))
                if "Warn" in actions:
                    what = f"Validation failed for ValidatingAdmissionPolicy '{policy.name}'{where}: {failure.message}"
                    attributes.options.warn(what)
                if "Audit" in actions and binding is not None:
                    noted.append({
                        "message": failure.message, "policy": policy.name, "binding": binding.name,
                        "expressionIndex": failure.at, "validationActions": actions,
                    })  # fmt: skip
        if attributes.options.annotations is not None:
            attributes.options.annotations.update({key: ", ".join(values) for key, values in notes.items()})
            if noted:
                attributes.options.annotations[FAILURES] = json.dumps(noted[:MAX_NOTED], separators=(",", ":"))
        if denials:
            raise _denial(attributes, denials)


async def _evaluate_case(case: Case, shown: Object) -> PolicyResult:
    """Evaluates one policy and binding. `shown` has the CEL variables that every expression can use."""
    policy = case.policy
    if case.error:
        return PolicyResult([] if policy.may_fail else [ValidationFailure(case.error, is_certain=True)], {})
    data = {**shown, "params": case.params}
    try:
        if not await policy.conditions.hold(data):
            return PolicyResult([], {})
    except MatchConditionError as error:
        return PolicyResult([] if policy.may_fail else [ValidationFailure(str(error))], {})
    return await within_limits(partial(evaluate_policy, policy, data))


def _denial(attributes: Attributes, denials: list[tuple[str, str]]) -> StatusError:
    message, reason = denials[0]
    error = reject(attributes, message)
    error.code, error.reason = _CODES[reason], reason
    error.details = {**(error.details or {}), "causes": [{"message": message}]}
    return error


def evaluate_policy(policy: AdmissionPolicy, data: Object, budget: Any) -> PolicyResult:
    """Evaluates the validations and audit annotations of a policy. data: the variables of its expressions."""
    seen = with_variables(policy, data, budget)
    failures: list[ValidationFailure] = []
    for index, rule in enumerate(policy.spec.get("validations") or ()):
        text = rule["expression"]
        holds, problem = _evaluate(policy, text, seen, budget)
        if budget.left < 0:
            return PolicyResult([] if policy.may_fail else [ValidationFailure(OUT_OF_BUDGET)], {})
        if problem:
            failures += [] if policy.may_fail else [ValidationFailure(problem, at=index)]
        elif holds is not True:
            said = _message(policy, rule, seen, budget) or (rule.get("message") or "").strip()
            failures.append(
                ValidationFailure(said or f"failed expression: {text.strip()}", rule.get("reason") or "Invalid", index)
            )
    notes: dict[str, str] = {}
    for annotation in policy.spec.get("auditAnnotations") or ():
        value, problem = _evaluate(policy, annotation["valueExpression"], seen, budget)
        if problem:
            failures += [] if policy.may_fail else [ValidationFailure(problem, is_certain=True)]
        elif isinstance(value, str) and value.strip():
            notes[annotation["key"]] = value.strip()[:MAX_ANNOTATION]
    return PolicyResult(failures, notes)


def _evaluate(policy: AdmissionPolicy, text: str, data: Object, budget: Any) -> tuple[Any, str]:
    """Returns (the value, "") or (None, the error)."""
    from apiserver.objects.meta.cel import CostError

    try:
        return policy.compile(text).evaluate(data, budget), ""
    except (ValueError, CostError) as error:
        return None, f"expression '{text}' resulted in error: {error}"


def _message(policy: AdmissionPolicy, rule: Object, data: Object, budget: Any) -> str:
    """The value of the messageExpression, or "" if it is missing or not a valid message."""
    text = rule.get("messageExpression") or ""
    said, _ = _evaluate(policy, text, data, budget) if text.strip() else ("", "")
    message = said.strip() if isinstance(said, str) else ""
    return "" if "\n" in message or len(message) > MAX_MESSAGE else message
