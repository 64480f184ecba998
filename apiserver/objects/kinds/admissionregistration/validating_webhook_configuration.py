"""ValidatingWebhookConfiguration (admissionregistration.k8s.io/v1): registers validating admission webhooks.

Upstream: pkg/apis/admissionregistration/v1/defaults.go, pkg/apis/admissionregistration/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause, Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.admissionregistration.matching import (
    FAILURE_POLICIES,
    MATCH_POLICIES,
    default_match_fields,
    validate_conditions,
    validate_rule,
    validate_selectors,
)
from apiserver.objects.kinds.admissionregistration.static_names import (
    validate_unreserved_name,
    warn_about_reserved_name,
)
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import check_each, choice, service_port, unique
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import (
    check_dns1035_label,
    check_dns1123_subdomain,
    find_field,
    invalid,
    missing,
    not_supported,
)
from apiserver.objects.meta.values.urls import parse_url

_SIDE_EFFECTS = ("None", "NoneOnDryRun")


def default_webhooks(configuration: api.ValidatingWebhookConfiguration | api.MutatingWebhookConfiguration) -> None:
    for webhook in configuration.get("webhooks") or ():
        default_match_fields(webhook, webhook.get("rules") or ())
        service = webhook.setdefault("clientConfig", {}).get("service")
        if service is not None:
            service.setdefault("port", 443)
        webhook.setdefault("failurePolicy", "Fail")
        webhook.setdefault("timeoutSeconds", 10)


def validate_webhooks(configuration: api.ValidatingWebhookConfiguration | api.MutatingWebhookConfiguration) -> Causes:
    """Validates the webhooks of a validating or mutating configuration. Only mutating ones have a reinvocationPolicy."""
    names: set[str] = set()
    for index, webhook in enumerate(configuration.get("webhooks") or ()):
        where, name = f"webhooks[{index}]", webhook.get("name", "")
        yield from _validate_webhook(webhook, where)
        if name:
            yield from unique(name, f"{where}.name", names)
    yield from validate_unreserved_name(configuration)


def _validate_webhook(webhook: api.ValidatingWebhook, path: str) -> list[Cause]:
    effects, seconds = webhook.get("sideEffects"), webhook.get("timeoutSeconds")
    causes = _validate_name(webhook.get("name", ""), f"{path}.name")
    causes += check_each(webhook.get("rules"), f"{path}.rules", validate_rule)
    causes += choice(webhook.get("failurePolicy"), f"{path}.failurePolicy", FAILURE_POLICIES, nullable=True)
    causes += choice(webhook.get("matchPolicy"), f"{path}.matchPolicy", MATCH_POLICIES, nullable=True)
    if effects is None:
        causes.append(missing(f"{path}.sideEffects", "must specify one of None, NoneOnDryRun"))
    elif effects not in _SIDE_EFFECTS:
        causes.append(not_supported(f"{path}.sideEffects", effects, _SIDE_EFFECTS))
    if seconds is not None and not 1 <= seconds <= 30:
        causes.append(invalid(f"{path}.timeoutSeconds", seconds, "the timeout value must be between 1 and 30 seconds"))
    causes += validate_selectors(webhook, path)
    policy = find_field(webhook, ("reinvocationPolicy",))  # the type of a validating webhook lacks it
    causes += choice(policy, f"{path}.reinvocationPolicy", enum("v1.ReinvocationPolicyType"), nullable=True)
    causes += validate_client(webhook.get("clientConfig") or {}, f"{path}.clientConfig")
    causes += validate_conditions(webhook.get("matchConditions") or [], f"{path}.matchConditions")
    versions = webhook.get("admissionReviewVersions") or []
    return causes + validate_review_versions(versions, f"{path}.admissionReviewVersions")


def _validate_name(name: str, path: str) -> list[Cause]:
    if not name:
        return [missing(path)]
    if errors := check_dns1123_subdomain(name):
        return [invalid(path, name, ",".join(errors))]
    why = "should be a domain with at least three segments separated by dots"
    return [] if name.count(".") >= 2 else [invalid(path, name, why)]


def validate_client(client: api.AdmissionregistrationV1WebhookClientConfig, path: str) -> list[Cause]:
    """Validates the `clientConfig` of an admission or conversion webhook."""
    url, service = client.get("url"), client.get("service")
    if (url is None) == (service is None):
        return [missing(path, "exactly one of url or service is required")]
    if service is not None:
        return [*_validate_service(service, f"{path}.service")]
    where = f"{path}.url"
    try:
        parsed = parse_url(str(url))
    except ValueError as error:
        return [missing(where, f"url must be a valid URL: {error}; desired format: https://host[/path]")]
    causes: list[Cause] = []
    if parsed.scheme != "https":
        why = "'https' is the only allowed URL scheme; desired format: https://host[/path]"
        causes.append(invalid(where, parsed.scheme, why))
    if not parsed.host:
        causes.append(invalid(where, parsed.host, "host must be specified; desired format: https://host[/path]"))
    if parsed.authority.endswith("@"):
        causes.append(invalid(where, parsed.authority[2:-1], "user information is not permitted in the URL"))
    for value, what in ((parsed.fragment, "fragments"), (parsed.query[1:], "query parameters")):
        if value:
            causes.append(invalid(where, value, f"{what} are not permitted in the URL"))
    return causes


def _validate_service(service: api.AdmissionregistrationV1ServiceReference, path: str) -> Causes:
    for field, other in (("name", "namespace"), ("namespace", "name")):
        if not service.get(other):  # upstream swaps the two
            yield missing(f"{path}.{field}")
    if service.get("port") is not None:
        yield from service_port(service["port"], f"{path}.port")
    yield from _validate_url_path(service.get("path") or "/", f"{path}.path")


def _validate_url_path(url_path: str, path: str) -> list[Cause]:
    """Validates the path of a URL."""
    if url_path == "/":
        return []
    causes = [] if url_path.startswith("/") else [invalid(path, url_path, "must start with a '/'")]
    for index, segment in enumerate(url_path[1:].removesuffix("/").split("/")):
        if not segment:
            causes.append(invalid(path, url_path, f"segment[{index}] may not be empty"))
        else:
            causes += [invalid(path, url_path, f"segment[{index}]: {why}") for why in check_dns1123_subdomain(segment)]
    return causes


def validate_review_versions(versions: list[str], path: str) -> list[Cause]:
    if not versions:
        return [missing(path, "must specify one of v1, v1beta1")]
    causes: list[Cause] = []
    seen: set[str] = set()
    for index, version in enumerate(versions):
        errors = ["duplicate version"] if version in seen else check_dns1035_label(version)
        seen.add(version)
        causes += [invalid(f"{path}[{index}]", version, why) for why in errors]
    if not {"v1", "v1beta1"} & set(versions):
        causes.append(invalid(path, versions, "must include at least one of v1, v1beta1"))
    return causes


_EXCLUDED = {
    "authentication.k8s.io": ("selfsubjectreviews", "tokenreviews"),
    "authorization.k8s.io": (
        "localsubjectaccessreviews",
        "selfsubjectaccessreviews",
        "selfsubjectrulesreviews",
        "subjectaccessreviews",
    ),
}
"""The resources of each group that are never stored, and that no webhook gets."""


def warn_about_rules(
    configuration: api.ValidatingWebhookConfiguration | api.MutatingWebhookConfiguration, old: object
) -> list[str]:
    """Warns about each rule that names a resource that no webhook gets, and about a reserved name."""
    warnings = warn_about_reserved_name(configuration, old)
    if not is_enabled("ExcludeAdmissionWebhookVirtualResources"):
        return warnings
    for position, webhook in enumerate(configuration.get("webhooks") or ()):
        for index, rule in enumerate(webhook.get("rules") or ()):
            resources = rule.get("resources") or []
            if "*" in resources:
                continue
            warnings += [
                f"webhooks[{position}].rules[{index}]: {resource}.{group} is excluded from admission webhooks; "
                "this rule will have no effect"
                for group in dict.fromkeys(rule.get("apiGroups") or ())
                for resource in dict.fromkeys(resources)
                if resource in _EXCLUDED.get(group, ())
            ]
    return warnings


_WEBHOOKS = "Webhooks indicates the number of webhooks registered in this configuration"


TABLE = table_of(NAME, column("Webhooks", "webhooks", type="integer", show=len, description=_WEBHOOKS), AGE)

RESOURCE = declare(
    "admissionregistration.k8s.io/v1 validatingwebhookconfigurations",
    api.ValidatingWebhookConfiguration,
    table=TABLE,
    tracks_generation=True,
    unconditional_update=False,
    defaults=default_webhooks,
    validate=validate_webhooks,
    warn=warn_about_rules,
)
