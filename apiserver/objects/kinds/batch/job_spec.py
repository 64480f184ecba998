"""Defaults, validation and warnings for a JobSpec, which both Job and CronJob contain.

Upstream: pkg/apis/batch/v1/defaults.go, pkg/apis/batch/validation.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Any

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    as_go_struct,
    choice,
    domain_path,
    fields_not_negative,
    label_name,
    not_negative,
    too_many,
    unique,
)
from apiserver.objects.kinds.pod_template.container_lists import REGULAR_AND_INIT
from apiserver.objects.kinds.pod_template.template import default_pod_template, validate_pod_template
from apiserver.objects.kinds.strategy import set_missing
from apiserver.objects.kinds.workloads import is_spec_new_or_changed, warnings_for_template
from apiserver.objects.meta import (
    find_field,
    invalid,
    invalid_without_value,
    missing,
    not_supported,
    shown,
    too_long,
)

INDEXED, NON_INDEXED = "Indexed", "NonIndexed"

_COUNTS = ("parallelism", "completions", "activeDeadlineSeconds", "backoffLimit", "ttlSecondsAfterFinished")
_INDEXED_LIMIT, _HIGH_COMPLETIONS_LIMIT = 100_000, 10_000
"""Limits for Indexed Jobs: the general one, and the one for Jobs with very many completions."""
_MAX_SUCCEEDED_INDEXES_BYTES = 64 * 1024
_MAX_MANAGER_BYTES = 63
_ACTIONS = enum("v1.PodFailurePolicyAction")


def default_job_spec(spec: api.JobSpec) -> None:
    default_pod_template(spec.setdefault("template", {}))
    for rule in (spec.get("podFailurePolicy") or {}).get("rules") or ():
        for pattern in rule.get("onPodConditions") or ():
            set_missing(pattern, "status", "True")


def validate_job_spec(spec: api.JobSpec, path: str) -> Causes:
    yield from fields_not_negative(spec, path, *_COUNTS)
    yield from _validate_indexes(spec, path)
    if spec.get("podFailurePolicy") is not None:
        yield from _validate_failure_policy(spec, f"{path}.podFailurePolicy")
    if spec.get("successPolicy") is not None:
        yield from _validate_success_policy(spec, f"{path}.successPolicy")
    choices = ("Failed",) if spec.get("podFailurePolicy") is not None else enum("v1.PodReplacementPolicy")
    yield from choice(spec.get("podReplacementPolicy"), f"{path}.podReplacementPolicy", choices, nullable=True)
    if spec.get("managedBy") is not None:
        yield from domain_path(spec["managedBy"], f"{path}.managedBy")
        if len(spec["managedBy"].encode()) > _MAX_MANAGER_BYTES:
            yield too_long(f"{path}.managedBy", _MAX_MANAGER_BYTES)
    template = spec.get("template") or {}
    yield from validate_pod_template(template, f"{path}.template")
    policy = (template.get("spec") or {}).get("restartPolicy", "")
    where = f"{path}.template.spec.restartPolicy"
    if policy in ("Always", ""):
        yield missing(where, 'valid values: "OnFailure", "Never"')
    elif policy not in ("OnFailure", "Never"):
        yield not_supported(where, policy, ("OnFailure", "Never"))
    elif policy != "Never" and spec.get("podFailurePolicy") is not None:
        yield invalid(where, policy, 'only "Never" is supported when podFailurePolicy is specified')


def _validate_indexes(spec: api.JobSpec, path: str) -> Causes:
    mode, per_index, failed = spec.get("completionMode"), spec.get("backoffLimitPerIndex"), spec.get("maxFailedIndexes")
    yield from fields_not_negative(spec, path, "backoffLimitPerIndex", "maxFailedIndexes")
    if failed is not None and per_index is None:
        yield missing(f"{path}.backoffLimitPerIndex", "when maxFailedIndexes is specified")
    if mode is not None and mode not in (INDEXED, NON_INDEXED):
        yield not_supported(f"{path}.completionMode", mode, (NON_INDEXED, INDEXED))
    if mode == INDEXED:
        if spec.get("completions") is None:
            yield missing(f"{path}.completions", "when completion mode is Indexed")
        if spec.get("parallelism", 0) > _INDEXED_LIMIT:
            why = f"must be less than or equal to {_INDEXED_LIMIT} when completion mode is Indexed"
            yield invalid(f"{path}.parallelism", spec["parallelism"], why)
        if failed is not None and spec.get("completions") is not None and failed > spec["completions"]:
            yield invalid(f"{path}.maxFailedIndexes", failed, "must be less than or equal to completions")
        if failed is not None and failed > _INDEXED_LIMIT:
            yield invalid(f"{path}.maxFailedIndexes", failed, f"must be less than or equal to {_INDEXED_LIMIT}")
        if per_index is not None and spec.get("completions", 0) > _INDEXED_LIMIT:
            yield from _validate_many_indexes(spec, path)
    if mode not in (None, NON_INDEXED):
        return
    for field, value in (("backoffLimitPerIndex", per_index), ("maxFailedIndexes", failed)):
        if value is not None:
            yield invalid(f"{path}.{field}", value, "requires indexed completion mode")


def _validate_many_indexes(spec: api.JobSpec, path: str) -> Causes:
    """Applies the tighter limits for a Job with very many indexes. They exist because the status lists failed indexes."""
    why = (
        f"must be less than or equal to {_HIGH_COMPLETIONS_LIMIT} when completions are above {_INDEXED_LIMIT} "
        "and used with backoff limit per index"
    )
    yield from (
        invalid(f"{path}.{field}", spec[field], why)
        for field in ("parallelism", "maxFailedIndexes")
        if field in spec and spec[field] > _HIGH_COMPLETIONS_LIMIT
    )
    if spec.get("maxFailedIndexes") is None:
        yield missing(f"{path}.maxFailedIndexes", f"must be specified when completions is above {_INDEXED_LIMIT}")


def _validate_failure_policy(spec: api.JobSpec, path: str) -> Causes:
    rules = spec["podFailurePolicy"].get("rules") or []
    if len(rules) > 20:
        yield too_many(f"{path}.rules", len(rules), 20)
    template = (spec.get("template") or {}).get("spec") or {}
    names = {container.get("name") for field in REGULAR_AND_INIT for container in template.get(field) or ()}
    for index, rule in enumerate(rules):
        where, action = f"{path}.rules[{index}]", rule.get("action", "")
        if not action:
            yield missing(f"{where}.action", 'valid values: ["Count" "FailIndex" "FailJob" "Ignore"]')
        elif action == "FailIndex" and spec.get("backoffLimitPerIndex") is None:
            yield invalid(f"{where}.action", action, "requires the backoffLimitPerIndex to be set")
        elif action not in _ACTIONS:
            yield not_supported(f"{where}.action", action, _ACTIONS)
        codes, conditions = rule.get("onExitCodes"), rule.get("onPodConditions") or []
        if codes is not None:
            yield from _validate_exit_codes(codes, f"{where}.onExitCodes", names)
        if len(conditions) > 20:
            yield too_many(f"{where}.onPodConditions", len(conditions), 20)
        for position, condition in enumerate(conditions):
            condition_path = f"{where}.onPodConditions[{position}]"
            yield from label_name(condition.get("type", ""), f"{condition_path}.type")
            yield from choice(condition.get("status"), f"{condition_path}.status", ("False", "True", "Unknown"))
        if codes is not None and conditions:
            yield invalid_without_value(where, "specifying both OnExitCodes and OnPodConditions is not supported")
        if codes is None and not conditions:
            yield invalid_without_value(where, "specifying one of OnExitCodes and OnPodConditions is required")


def _validate_exit_codes(
    codes: api.PodFailurePolicyOnExitCodesRequirement, path: str, names: Collection[str | None]
) -> Causes:
    operator, values, name = codes.get("operator", ""), codes.get("values") or [], codes.get("containerName")
    yield from choice(operator, f"{path}.operator", ("In", "NotIn"), 'valid values: ["In" "NotIn"]')
    if name is not None and name not in names:
        why = "must be one of the container or initContainer names in the pod template"
        yield invalid(f"{path}.containerName", name, why)
    if not values:
        yield invalid(f"{path}.values", codes.get("values"), "at least one value is required")
    elif len(values) > 255:
        yield too_many(f"{path}.values", len(values), 255)
    seen: set[Any] = set()
    for index, value in enumerate(values):
        if operator == "In" and value == 0:
            yield invalid(f"{path}.values[{index}]", value, "must not be 0 for the In operator")
        yield from unique(value, f"{path}.values[{index}]", seen)
    if values != sorted(values):
        yield invalid(f"{path}.values", values, "must be ordered")


def _validate_success_policy(spec: api.JobSpec, path: str) -> list[Cause]:
    if spec.get("completionMode") != INDEXED:
        given = spec["successPolicy"].get("rules")
        structs = [as_go_struct(rule, succeededIndexes=None, succeededCount=None) for rule in given or ()]
        return [invalid(path, {"Rules": structs or given}, "requires indexed completion mode")]
    rules, total = spec["successPolicy"].get("rules") or [], spec.get("completions", 0)
    if not rules:
        return [missing(f"{path}.rules", "at least one rules must be specified when the successPolicy is specified")]
    causes = [too_many(f"{path}.rules", len(rules), 20)] if len(rules) > 20 else []
    for index, rule in enumerate(rules):
        where, count, indexes = f"{path}.rules[{index}]", rule.get("succeededCount"), rule.get("succeededIndexes")
        if count is None and indexes is None:
            causes.append(missing(where, "at least one of succeededCount or succeededIndexes must be specified"))
        chosen = total
        if indexes is not None and len(indexes) > _MAX_SUCCEEDED_INDEXES_BYTES:
            causes.append(too_long(f"{where}.succeededIndexes", _MAX_SUCCEEDED_INDEXES_BYTES))
        elif indexes is not None:
            parsed, problems = parse_indexes(f"{where}.succeededIndexes", indexes, total)
            chosen = 0 if problems else sum(map(len, parsed))
            causes += problems
        causes += not_negative(count, f"{where}.succeededCount")
        if count is not None and count > total:
            why = f"must be less than or equal to {total} (the number of specified completions)"
            causes.append(invalid(f"{where}.succeededCount", count, why))
        if count is not None and indexes is not None and count > chosen:
            why = f"must be less than or equal to {chosen} (the number of indexes in the specified succeededIndexes field)"
            causes.append(invalid(f"{where}.succeededCount", count, why))
    return causes


def parse_indexes(path: str, indexes: str, completions: int) -> tuple[list[range], list[Cause]]:
    """Parses completion indexes such as "1,3-5". Returns their ranges up to the first error, and that error."""
    last, ranges = -1, []
    try:
        for interval in indexes.split(",") if indexes else ():
            limits = interval.split("-")
            if len(limits) > 2:
                why = "violates the requirement that an index interval can have at most two parts separated by '-'"
                raise ValueError(f"the fragment {shown(interval)} {why}")
            for limit in limits:
                if not (limit.isascii() and limit.isdigit() and len(limit) < 19):
                    raise ValueError(f"cannot convert string to integer for index: {shown(limit)}")
                if int(limit) >= completions:
                    raise ValueError(f"too large index: {shown(limit)}")
                if int(limit) <= last:
                    raise ValueError(f"non-increasing order, previous: {last}, current: {int(limit)}")
                last = int(limit)
            ranges.append(range(int(limits[0]), last + 1))
    except ValueError as error:
        return ranges, [invalid(path, indexes, f"error parsing {path.rpartition('.')[2]}: {error}")]
    return ranges, []


def warnings_for_job_spec(
    path: str,
) -> Callable[[api.PartialObjectMetadata, api.PartialObjectMetadata | None], list[str]]:
    """Returns a warn hook for the JobSpec at `path`."""
    warnings_for_pods = warnings_for_template(f"{path}.template", names_pods=True)

    def warn(obj: api.PartialObjectMetadata, old: api.PartialObjectMetadata | None) -> list[str]:
        spec, warnings = find_field(obj, path, {}), warnings_for_pods(obj, old)
        is_large = spec.get("completions", 0) > 100_000 and spec.get("parallelism", 0) > 10_000
        if is_large and spec.get("completionMode") == INDEXED and is_spec_new_or_changed(obj, old):
            message = (
                "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, "
                "Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
            )
            warnings.append(f"{path}: {message}")
        return warnings

    return warn
