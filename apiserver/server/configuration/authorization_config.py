"""Reads the chain of authorizers from --authorization-config, or from --authorization-mode and its webhook's flags.

Upstream: apiserver/pkg/apis/apiserver (v1 and validation), and pkg/kubeapiserver/authorizer.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from typing import NamedTuple, get_args

from apiserver.config import AccessConfig, AuthorizationMode
from apiserver.errors import Cause, Causes
from apiserver.objects.kinds.admissionregistration.expressions import compile_with_types
from apiserver.objects.meta import (
    Object,
    check_dns1123_subdomain,
    duplicate,
    invalid,
    missing,
    not_supported,
    parse_duration,
)
from apiserver.objects.meta.cel import LIST, CelType, Program, StructType, parse_type
from apiserver.server.auth.config_files import EmptyConfigError, format_causes, read_config_file
from kvcluster.support.configuration.settings import format_duration
from kvcluster.support.kubeconfig import Kubeconfig, KubeconfigError, load_kubeconfig

MAX_TIMEOUT_S = 30.0
"""The highest timeout that kube-apiserver accepts in the file, and its timeout for the mode Webhook."""
MAX_CONDITIONS = 64
"""The limit of kube-apiserver for the matchConditions of a webhook. A file with more is rejected."""
RESOURCE_FIELDS = ("namespace", "verb", "group", "version", "resource", "subresource", "name")

_REVIEW_VERSIONS = ("v1", "v1beta1")
_WEBHOOK = {
    "authorizedTTL": str,
    "unauthorizedTTL": str,
    "cacheAuthorizedRequests": bool,
    "cacheUnauthorizedRequests": bool,
    "timeout": str,
    "subjectAccessReviewVersion": str,
    "matchConditionSubjectAccessReviewVersion": str,
    "failurePolicy": str,
    "connectionInfo": {"type": str, "kubeConfigFile": str},
    "matchConditions": [{"expression": str}],
}
_SHAPE = {"authorizers": [{"type": str, "name": str, "webhook": _WEBHOOK}]}

_STRING, _STRINGS = parse_type("string"), parse_type("list(string)")
_REQUIREMENT = StructType("kubernetes.SelectorRequirement", {"key": _STRING, "operator": _STRING, "values": _STRINGS})
_SELECTOR = {"rawSelector": _STRING, "requirements": CelType(LIST, _REQUIREMENT)}
_RESOURCE = {
    **dict.fromkeys(RESOURCE_FIELDS, _STRING),
    "fieldSelector": StructType("kubernetes.FieldSelectorAttributes", _SELECTOR),
    "labelSelector": StructType("kubernetes.LabelSelectorAttributes", _SELECTOR),
}
_REQUEST = StructType(
    "kubernetes.SubjectAccessReviewSpec",
    {
        "resourceAttributes": StructType("kubernetes.ResourceAttributes", _RESOURCE),
        "nonResourceAttributes": StructType("kubernetes.NonResourceAttributes", {"path": _STRING, "verb": _STRING}),
        "user": _STRING,
        "groups": _STRINGS,
        "extra": parse_type("map(string, list(string))"),
        "uid": _STRING,
    },
)


class WebhookSettings(NamedTuple):
    """The settings of an authorization webhook. `version` is that of its reviews. A TTL of 0 turns that cache off."""

    kubeconfig: Kubeconfig
    version: str
    authorized_ttl_s: float
    unauthorized_ttl_s: float
    timeout_s: float = MAX_TIMEOUT_S
    denies_on_failure: bool = False
    conditions: Sequence[Program] = ()


def load_chain(config: AccessConfig) -> list[str | WebhookSettings]:
    """Returns the authorizers in their order: the name of a mode, or a webhook. Raises OSError or ValueError."""
    if not config.authorization_config:
        return [_read_flags(config) if mode == "Webhook" else mode for mode in config.authorization_modes]
    entries = _decode(config.authorization_config).get("authorizers") or []
    if message := format_causes([*_validate(entries)]):
        raise ValueError(message)
    chain: list[str | WebhookSettings] = []
    for entry in entries:
        mode, name = entry["type"], entry["name"]
        if mode == "Webhook":
            chain.append(_read_webhook(entry["webhook"]))
        elif mode == "ABAC":
            raise ValueError("the authorizer ABAC is not supported; use RBAC or a webhook")
        elif name != mode.lower():
            raise ValueError(f"expected name {mode.lower()} for authorizer {mode} instead of {name}")
        else:
            chain.append(mode)
    return chain


def read_modes(path: str) -> tuple[str, ...]:
    """Returns the types of the authorizers in a file, without validating them. Raises OSError or ValueError."""
    return tuple(entry.get("type", "") for entry in _decode(path).get("authorizers") or ())


def _read_flags(config: AccessConfig) -> WebhookSettings:
    version = config.authorization_webhook_version
    if version not in _REVIEW_VERSIONS:
        raise ValueError(f'unsupported webhook authorizer version "{version}", supported versions are "v1", "v1beta1"')
    return WebhookSettings(
        _load_kubeconfig(config.authorization_webhook_config_file),
        version,
        config.authorization_webhook_cache_authorized_ttl_s,
        config.authorization_webhook_cache_unauthorized_ttl_s,
    )


def _read_webhook(webhook: Object) -> WebhookSettings:
    if webhook["connectionInfo"]["type"] != "KubeConfigFile":
        raise ValueError("the connectionInfo of an authorization webhook must have the type KubeConfigFile")
    # Unlike in a flag, a TTL of 0 means the default.
    defaults = AccessConfig()
    authorized_s = _seconds(webhook, "authorizedTTL") or defaults.authorization_webhook_cache_authorized_ttl_s
    unauthorized_s = _seconds(webhook, "unauthorizedTTL") or defaults.authorization_webhook_cache_unauthorized_ttl_s
    return WebhookSettings(
        _load_kubeconfig(webhook["connectionInfo"]["kubeConfigFile"]),
        webhook["subjectAccessReviewVersion"],
        authorized_s if webhook.get("cacheAuthorizedRequests", True) else 0,
        unauthorized_s if webhook.get("cacheUnauthorizedRequests", True) else 0,
        _seconds(webhook, "timeout"),
        webhook["failurePolicy"] == "Deny",
        [_compile(condition["expression"]) for condition in webhook.get("matchConditions") or ()],
    )


def _load_kubeconfig(path: str) -> Kubeconfig:
    try:
        return load_kubeconfig(path)
    except KubeconfigError as error:
        raise ValueError(f"invalid authorization config: {error}") from None


def _seconds(webhook: Object, field: str) -> float:
    seconds = parse_duration(webhook.get(field, "0s"))
    if seconds is None:
        raise ValueError(f'{field}: time: invalid duration "{webhook[field]}"')
    return seconds


def _compile(expression: str) -> Program:
    return compile_with_types(expression, {"request": _REQUEST}, "bool")


def _decode(path: str) -> Object:
    try:
        return read_config_file(path, "AuthorizationConfiguration", _SHAPE)
    except EmptyConfigError:
        return {}  # validation reports that it has no authorizers
    except ValueError as error:
        raise ValueError(f"failed to load AuthorizationConfiguration from file: {error}") from None


# Validation -----------------------------------------------------------------------------------------------------------


def _validate(entries: list[Object]) -> Causes:
    if not entries:
        yield missing("authorizers", "at least one authorization mode must be defined")
    modes, names = set(), set()
    for index, entry in enumerate(entries):
        path, mode, name = f"authorizers[{index}]", entry.get("type"), entry.get("name")
        if causes := _validate_choice(entry, path, "type", ("ABAC", *get_args(AuthorizationMode))):
            yield from causes
            continue
        if mode in modes and mode != "Webhook":
            yield duplicate(f"{path}.type", mode)
            continue
        modes.add(mode)
        if not name:
            yield missing(f"{path}.name")
        elif name in names:
            yield duplicate(f"{path}.name", name)
        elif problems := check_dns1123_subdomain(name):
            yield invalid(f"{path}.name", name, f"authorizer name is invalid: {', '.join(problems)}")
        names.add(name)
        if mode != "Webhook":
            if "webhook" in entry:
                yield invalid(f"{path}.webhook", "non-null", "may only be specified when type=Webhook")
        elif "webhook" in entry:
            yield from _validate_webhook(entry["webhook"], path)  # upstream's paths lack ".webhook"
        else:
            yield missing(f"{path}.webhook", "required when type=Webhook")


def _validate_choice(parent: Object, path: str, field: str, choices: Sequence[str], detail: str = "") -> list[Cause]:
    if not parent.get(field):
        return [missing(f"{path}.{field}", detail)]
    return [] if parent[field] in choices else [not_supported(f"{path}.{field}", parent[field], choices)]


def _validate_webhook(webhook: Object, path: str) -> Causes:
    timeout_s = _seconds(webhook, "timeout")
    if not timeout_s:
        yield missing(f"{path}.timeout")
    elif not 0 < timeout_s <= MAX_TIMEOUT_S:
        shown = format_duration(timeout_s) if timeout_s > 0 else webhook["timeout"]
        yield invalid(f"{path}.timeout", shown, "must be > 0s and <= 30s")
    for field in ("authorizedTTL", "unauthorizedTTL"):
        if _seconds(webhook, field) < 0:
            yield invalid(f"{path}.{field}", webhook[field], "must be > 0s")
    yield from _validate_choice(webhook, path, "subjectAccessReviewVersion", _REVIEW_VERSIONS)
    conditions = webhook.get("matchConditions") or []
    field = "matchConditionSubjectAccessReviewVersion"
    if conditions or webhook.get(field):
        yield from _validate_choice(webhook, path, field, ("v1",), "required if match conditions are specified")
    yield from _validate_choice(webhook, path, "failurePolicy", ("NoOpinion", "Deny"))
    yield from _validate_connection(webhook.get("connectionInfo") or {}, f"{path}.connectionInfo")
    yield from _validate_conditions(conditions, f"{path}.matchConditions")


def _validate_connection(connection: Object, path: str) -> Causes:
    file, file_path = connection.get("kubeConfigFile"), f"{path}.kubeConfigFile"
    if causes := _validate_choice(connection, path, "type", ("InClusterConfig", "KubeConfigFile")):
        yield from causes
    elif connection["type"] == "InClusterConfig":
        if file is not None:
            yield invalid(file_path, file, "can only be set when type=KubeConfigFile")
    elif not file:
        yield missing(file_path)
    elif not os.path.isabs(file):
        yield invalid(file_path, file, "must be an absolute path")
    elif not os.path.exists(file):
        yield invalid(file_path, file, f"error loading file: stat {file}: no such file or directory")
    elif not os.path.isfile(file):
        yield invalid(file_path, file, "must be a regular file")


def _validate_conditions(conditions: list[Object], path: str) -> Causes:
    if len(conditions) > MAX_CONDITIONS:
        yield Cause("FieldValueTooMany", f"Too many: {len(conditions)}: must have at most {MAX_CONDITIONS} items", path)
        return
    seen = set()
    for index, condition in enumerate(conditions):
        expression, where = condition.get("expression", ""), f"{path}[{index}].expression"
        if not expression.strip():
            yield missing(where)
        elif expression in seen:
            yield duplicate(where, expression)
        else:
            seen.add(expression)
            try:
                _compile(expression)
            except ValueError as error:
                yield invalid(where, expression, str(error))
