"""IngressClass (networking.k8s.io/v1): names the controller that serves a class of ingresses.

Upstream: pkg/apis/networking/v1/defaults.go, pkg/apis/networking/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import dns_label, dns_subdomain, domain_path, immutable_fields, required_string
from apiserver.objects.kinds.storage.storage_class import name_column_with_default_marker
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, table_of
from apiserver.objects.meta import check_path_segment, forbidden, missing, not_supported, too_long


def _default(ingress_class: api.IngressClass) -> None:
    parameters = ingress_class.setdefault("spec", {}).get("parameters")
    if parameters is not None and parameters.get("scope") is None:
        parameters["scope"] = "Cluster"


def _validate(ingress_class: api.IngressClass) -> list[Cause]:
    spec = ingress_class.get("spec") or {}
    controller, parameters, path = spec.get("controller", ""), spec.get("parameters"), "spec.controller"
    causes: list[Cause] = []
    if len(controller) > 250:
        causes.append(too_long(path, 250))
    causes += domain_path(controller, path)
    return causes if parameters is None else causes + _validate_parameters(parameters, "spec.parameters")


def validate_typed_reference(reference: api.TypedLocalObjectReference, path: str) -> list[Cause]:
    """Validates a reference that has an apiGroup, a kind and a name."""
    causes = [] if reference.get("apiGroup") is None else dns_subdomain(reference["apiGroup"], f"{path}.apiGroup")
    causes += required_string(reference.get("kind"), f"{path}.kind", check_path_segment)
    causes += required_string(reference.get("name"), f"{path}.name", check_path_segment)
    return causes


def _validate_parameters(parameters: api.IngressClassParametersReference, path: str) -> list[Cause]:
    scope, namespace = parameters.get("scope"), parameters.get("namespace")
    causes = validate_typed_reference(parameters, path)
    if scope is None:
        causes.append(missing(f"{path}.scope"))
    elif scope == "Namespace" and namespace is None:
        causes.append(missing(f"{path}.namespace", "`parameters.scope` is set to 'Namespace'"))
    elif scope == "Namespace":
        causes += dns_label(parameters["namespace"], f"{path}.namespace")
    elif scope == "Cluster" and namespace is not None:
        causes.append(forbidden(f"{path}.namespace", "`parameters.scope` is set to 'Cluster'"))
    elif scope not in ("Cluster", "Namespace"):
        causes.append(not_supported(f"{path}.scope", scope, ("Cluster", "Namespace")))
    return causes


def _format_parameters(reference: api.IngressClassParametersReference | None) -> str:
    if reference is None:
        return NONE
    group = f".{reference['apiGroup']}" if reference.get("apiGroup") else ""
    return f"{reference.get('kind', '')}{group}/{reference.get('name', '')}"


_COLUMNS = (
    column(
        "Controller",
        "spec.controller",
        description="Controller that is responsible for handling matching ingresses",
    ),
    column(
        "Parameters",
        "spec.parameters",
        None,
        show=_format_parameters,
        description="A reference to a resource with additional parameters",
    ),
    AGE,
)

RESOURCE = declare(
    "networking.k8s.io/v1 ingressclasses",
    api.IngressClass,
    table=table_of(name_column_with_default_marker("ingressclass.kubernetes.io/is-default-class"), *_COLUMNS),
    earlier_table=("DefaultIngressClassMarked", table_of(NAME, *_COLUMNS)),
    tracks_generation=True,
    defaults=_default,
    validate=_validate,
    validate_update=immutable_fields("spec.controller"),
)
