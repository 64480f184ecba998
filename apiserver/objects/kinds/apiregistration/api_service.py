"""APIService (apiregistration.k8s.io/v1): names the server that serves a group version.

Upstream: kube-aggregator/pkg/{apis/apiregistration,registry/apiservice}.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import dns_subdomain, service_port
from apiserver.objects.kinds.strategy import USER_METADATA, replace_status, restore
from apiserver.objects.kinds.tables import AGE, NAME, column, join_with_slashes, table_of
from apiserver.objects.meta import (
    check_dns1035_label,
    check_path_segment,
    find_condition,
    invalid,
    missing,
    not_supported,
)


def _default(service: api.APIService) -> None:
    reference = service.setdefault("spec", {}).get("service")
    if reference is not None:
        reference.setdefault("port", 443)


def _prepare_create(service: api.APIService) -> None:
    """Resets the status. A local APIService, which this server serves itself, is available immediately."""
    service["status"] = {}
    if service["spec"].get("service") is None:
        message = "Local APIServices are always available"
        condition: api.APIServiceCondition = {
            "type": "Available",
            "status": "True",
            "reason": "Local",
            "message": message,
        }
        service["status"]["conditions"] = [condition]


def _prepare_status_update(service: api.APIService, old: api.APIService) -> None:
    replace_status(service, old)
    restore(service["metadata"], old["metadata"], *USER_METADATA)


def _set_timestamps(service: api.APIService, old: api.APIService | None, now: str) -> None:
    """Sets the time of the condition that a new local APIService gets."""
    if old is None:
        for condition in service["status"].get("conditions") or ():
            condition["lastTransitionTime"] = now


def _validate_names(api_service: api.APIService) -> Causes:
    """Compares the name with the spec. Upstream applies the same rule to generateName."""
    spec = api_service.get("spec") or {}
    expected = f"{spec.get('version', '')}.{spec.get('group', '')}"
    metadata = api_service["metadata"]
    for field, name in (("generateName", metadata.get("generateName")), ("name", metadata.get("name"))):
        if name and name != expected and not check_path_segment(name):
            yield invalid(f"metadata.{field}", name, f'must be `spec.version+"."+spec.group`: "{expected}"')


def _validate(api_service: api.APIService) -> Causes:
    spec = api_service.get("spec") or {}
    group, version, service = spec.get("group", ""), spec.get("version", ""), spec.get("service")
    yield from _validate_names(api_service)
    if group:
        yield from dns_subdomain(group, "spec.group")
    elif version != "v1":
        yield missing("spec.group", "only v1 may have an empty group and it better be legacy kube")
    yield from (invalid("spec.version", version, why) for why in check_dns1035_label(version))
    for field, priority, limit in (
        ("groupPriorityMinimum", spec.get("groupPriorityMinimum", 0), 20000),
        ("versionPriority", spec.get("versionPriority", 0), 1000),
    ):
        if not 0 < priority <= limit:
            yield invalid(f"spec.{field}", priority, f"must be positive and less than {limit}")
    if service is None:
        if spec.get("caBundle"):
            yield invalid("spec.caBundle", "<set>", "local APIServices may not have a caBundle")
        if spec.get("insecureSkipTLSVerify"):
            yield invalid("spec.insecureSkipTLSVerify", True, "local APIServices may not have insecureSkipTLSVerify")
        return
    yield from (missing(f"spec.service.{field}") for field in ("namespace", "name") if not service.get(field))
    yield from service_port(service.get("port", 443), "spec.service.port")
    if spec.get("insecureSkipTLSVerify") and spec.get("caBundle"):
        yield invalid("spec.insecureSkipTLSVerify", True, "may not be true if caBundle is present")


def _validate_status(service: api.APIService, old: api.APIService) -> Causes:
    for index, condition in enumerate((service.get("status") or {}).get("conditions") or ()):
        state, states = condition.get("status", ""), ("True", "False", "Unknown")
        if state not in states:
            yield not_supported(f"status.conditions[{index}].status", state, states)


_SERVICE = "The reference to the service that hosts this API endpoint."


def _availability(api_service: api.APIService) -> str:
    available = find_condition(api_service, "Available")
    if available is None:
        return "Unknown"
    return (
        "True"
        if available.get("status") == "True"
        else f"{available.get('status', '')} ({available.get('reason', '')})"
    )


RESOURCE = declare(
    "apiregistration.k8s.io/v1 apiservices",
    api.APIService,
    subresources_without_table=("status",),
    table=table_of(
        NAME,
        column(
            "Service",
            "spec.service",
            None,
            show=join_with_slashes("namespace", "name", missing="Local"),
            description=_SERVICE,
        ),
        column("Available", _availability, description="Whether this service is available."),
        AGE,
    ),
    check_name=check_path_segment,
    unconditional_update=False,
    defaults=_default,
    prepare_create=_prepare_create,
    prepare_status_update=_prepare_status_update,
    set_timestamps=_set_timestamps,
    validate=_validate,
    validates_annotations=True,
    status_reset_fields={"f:spec": {}, "f:metadata": {}},
    validate_status=_validate_status,
)
