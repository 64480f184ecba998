"""Ingress (networking.k8s.io/v1): routes external HTTP requests to Services, by host and path.

Upstream: pkg/apis/networking/validation, pkg/registry/networking/ingress.
"""

from __future__ import annotations

import re

from apiserver.errors import Cause, Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.enums import enum
from apiserver.objects.kinds.fields import (
    check_all,
    check_each,
    check_service_name,
    dns_subdomain,
    no_ip,
    optional,
    port,
    port_number,
    required_string,
)
from apiserver.objects.kinds.load_balancers import (
    load_balancer_addresses,
    load_balancer_entries,
    validate_load_balancer_entry,
    warnings_for_load_balancer,
)
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.networking.ingress_class import validate_typed_reference
from apiserver.objects.kinds.strategy import empty_status
from apiserver.objects.kinds.tables import AGE, NAME, NONE, SHOWN, column, table_of
from apiserver.objects.meta import check_dns1123_subdomain, invalid, missing, not_supported

_CLASS = "kubernetes.io/ingress.class"
"""The deprecated annotation that spec.ingressClassName replaces."""
_PATH_TYPES = enum("v1.PathType")
_INVALID_SEQUENCES = ("//", "/./", "/../", "%2f", "%2F")
_INVALID_SUFFIXES = ("/..", "/.")
_WILDCARD_DNS = re.compile(r"\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*")
_WILDCARD_MESSAGE = (
    "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must consist of lower "
    "case alphanumeric characters, '-' or '.' and end with an alphanumeric character (e.g. '*.example.com', regex used for "
    r"validation is '\*\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
)


def _validate(ingress: api.Ingress) -> Causes:
    spec = ingress.get("spec") or {}
    rules = spec.get("rules") or ()
    if not rules and spec.get("defaultBackend") is None:
        yield invalid("spec", spec.get("rules"), "either `defaultBackend` or `rules` must be specified")
    if spec.get("defaultBackend") is not None:
        yield from _validate_backend(spec["defaultBackend"], "spec.defaultBackend")
    for index, rule in enumerate(rules):
        where, host = f"spec.rules[{index}]", rule.get("host", "")
        if host:
            yield from _validate_host(host, f"{where}.host")
        if rule.get("http") is not None:
            paths = rule["http"].get("paths") or ()
            if not paths:
                yield missing(f"{where}.http.paths")
            yield from check_each(paths, f"{where}.http.paths", _validate_path)
    for index, tls in enumerate(spec.get("tls") or ()):
        for position, host in enumerate(tls.get("hosts") or ()):
            yield from check_all(host, f"spec.tls[{index}].hosts[{position}]", _check_host)
        yield from optional(tls.get("secretName"), f"spec.tls[{index}].secretName", check_dns1123_subdomain)
    if spec.get("ingressClassName") is not None:
        yield from dns_subdomain(spec["ingressClassName"], "spec.ingressClassName")
        annotated = (ingress["metadata"].get("annotations") or {}).get(_CLASS, spec["ingressClassName"])
        if annotated != spec["ingressClassName"] and is_new(ingress):
            yield invalid(f"annotations.{_CLASS}", annotated, "must match `ingressClassName` when both are specified")


def _check_wildcard(value: str) -> list[str]:
    problems = ["must be no more than 253 characters"] if len(value) > 253 else []
    return problems if _WILDCARD_DNS.fullmatch(value) else [*problems, _WILDCARD_MESSAGE]


def _check_host(host: str) -> list[str]:
    return _check_wildcard(host) if "*" in host else check_dns1123_subdomain(host)


def _validate_host(host: str, path: str) -> list[Cause]:
    return no_ip(host, path) + check_all(host, path, _check_host)


def _validate_path(given: api.HTTPIngressPath, path: str) -> list[Cause]:
    path_type, url_path = given.get("pathType"), given.get("path", "")
    if path_type is None:
        return [missing(f"{path}.pathType", "pathType must be specified")]
    causes: list[Cause] = []
    if path_type not in _PATH_TYPES:
        causes.append(not_supported(f"{path}.pathType", path_type, _PATH_TYPES))
    elif not url_path.startswith("/") and (url_path or path_type != "ImplementationSpecific"):
        causes.append(invalid(f"{path}.path", url_path, "must be an absolute path"))
    if path_type in ("Exact", "Prefix"):
        causes += [
            invalid(f"{path}.path", url_path, f"must not contain '{bad}'")
            for bad in _INVALID_SEQUENCES
            if bad in url_path
        ]
        causes += [
            invalid(f"{path}.path", url_path, f"cannot end with '{bad}'")
            for bad in _INVALID_SUFFIXES
            if url_path.endswith(bad)
        ]
    return causes + _validate_backend(given.get("backend") or {}, f"{path}.backend")


def _validate_backend(backend: api.IngressBackend, path: str) -> list[Cause]:
    resource, service = backend.get("resource"), backend.get("service")
    if resource is not None and service is not None:
        return [invalid(path, "", "cannot set both resource and service backends")]
    if resource is not None:
        return validate_typed_reference(resource, f"{path}.resource")
    if service is None:
        return [invalid(path, "", "resource or service backend is required")]
    causes = required_string(service.get("name", ""), f"{path}.service.name", check_service_name)
    entry = service.get("port") or {}
    name, number = entry.get("name", ""), entry.get("number", 0)
    if name and number:
        causes.append(invalid(path, "", "cannot set both port name & port number"))
    elif name:
        causes += port(name, f"{path}.service.port.name")
    elif number:
        causes += port_number(number, f"{path}.service.port.number")
    else:
        causes.append(missing(path, "port name or number is required"))
    return causes


def _validate_status(ingress: api.Ingress, old: api.Ingress) -> list[Cause]:
    return check_each(load_balancer_entries(ingress), "status.loadBalancer.ingress", validate_load_balancer_entry)


def _warn(ingress: api.Ingress, old: api.Ingress | None) -> list[str]:
    has_class = (ingress.get("spec") or {}).get("ingressClassName") is not None
    if old is not None or has_class or _CLASS not in (ingress["metadata"].get("annotations") or {}):
        return []
    return ["annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"]


def _format_hosts(rules: list[api.IngressRule]) -> str:
    """Formats the first three hosts and, as in Kubernetes, the number of further rules (not hosts)."""
    hosts = [rule["host"] for rule in rules if rule.get("host")]
    shown = ",".join(hosts[:SHOWN]) or "*"
    return f"{shown} + {len(rules) - SHOWN} more..." if len(hosts) > SHOWN else shown


RESOURCE = declare(
    "networking.k8s.io/v1 ingresses",
    api.Ingress,
    table=table_of(
        NAME,
        column(
            "Class",
            "spec.ingressClassName",
            NONE,
            description="The name of the IngressClass resource that should be used for additional configuration",
        ),
        column(
            "Hosts",
            "spec.rules",
            show=_format_hosts,
            description="Hosts that incoming requests are matched against before the ingress rule",
        ),
        column(
            "Address",
            lambda ingress: ",".join(load_balancer_addresses(ingress)),
            description="Address is a list containing ingress points for the load-balancer",
        ),
        column(
            "Ports",
            "spec.tls",
            show=lambda tls: "80, 443" if tls else "80",
            description="Ports of TLS configurations that open",
        ),
        AGE,
    ),
    tracks_generation=True,
    prepare_create=empty_status,
    validate=_validate,
    validate_status=_validate_status,
    warn=_warn,
    warn_status=warnings_for_load_balancer,
)
