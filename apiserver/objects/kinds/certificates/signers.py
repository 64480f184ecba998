"""Validates signer names for the kinds of certificates.k8s.io.

Upstream: ValidateSignerName in pkg/apis/core/validation.
"""

from __future__ import annotations

from collections.abc import Callable

from apiserver.errors import Cause
from apiserver.objects.kinds.fields import label_name
from apiserver.objects.meta import (
    check_dns1123_label,
    check_dns1123_subdomain,
    invalid,
    missing,
    shown,
    too_long,
)

_MAX_DOMAIN, _MAX_NAME = 253, 571
_DAY_S = 24 * 3600
_MAX_ANNOTATION_BYTES = 256 * 1024


def validate_signer(name: str, path: str) -> list[Cause]:
    """Validates a signer name, which is a domain and a path: example.com/signer-name."""
    if not name:
        return [missing(path)]
    domain, slash, rest = name.partition("/")
    if not slash or "/" in rest:
        why = "must be a fully qualified domain and path of the form 'example.com/signer-name'"
        return [invalid(path, name, why)]
    causes = [too_long(path, _MAX_DOMAIN)] if len(domain) > _MAX_DOMAIN else []
    causes += _validate_labels(domain, path, check_dns1123_label)
    if "." not in domain:
        causes.append(invalid(path, domain, "should be a domain with at least two segments separated by dots"))
    causes += _validate_labels(rest, path, check_dns1123_subdomain)
    return causes + ([too_long(path, _MAX_NAME)] if len(name) > _MAX_NAME else [])


def _validate_labels(segment: str, path: str, check: Callable[[str], list[str]]) -> list[Cause]:
    """Returns the errors of the first invalid label. Labels are separated by dots."""
    for label in segment.split("."):
        if errors := check(label):
            return [invalid(path, segment, f"validating label {shown(label)}: {why}") for why in errors]
    return []


def check_bundle_name(name: str, signer: str) -> list[str]:
    """Returns the errors of a bundle's name. A signer's bundle has the signer as prefix: example.com:signer:name."""
    if not signer:
        if ":" in name:
            return ['ClusterTrustBundle without signer name must not have ":" in its name']
        return check_dns1123_subdomain(name)
    prefix = signer.replace("/", ":") + ":"
    if not name.startswith(prefix):
        return [f"ClusterTrustBundle for signerName {signer} must be named with prefix {prefix}"]
    return check_dns1123_subdomain(name.removeprefix(prefix))


def max_expiration_s(signer: str) -> int:
    """Returns the longest lifetime of a pod certificate. It is shorter for the signers of Kubernetes."""
    domain = signer.partition("/")[0]
    return _DAY_S if domain == "kubernetes.io" or domain.endswith(".kubernetes.io") else 91 * _DAY_S


def validate_user_annotations(annotations: dict[str, str] | None, path: str) -> list[Cause]:
    """Validates the annotations that the author of a pod passes to a signer. Each key needs a domain."""
    causes = []
    for key in map(str.lower, annotations or ()):
        problems = label_name(key, path) if key else [missing(path)]
        if not problems and "/" not in key:
            problems = [invalid(path, key, 'must be a domain-prefixed key (such as "acme.io/foo")')]
        causes += problems
    if sum(len(f"{key}{value}".encode()) for key, value in (annotations or {}).items()) > _MAX_ANNOTATION_BYTES:
        causes.append(too_long(path, _MAX_ANNOTATION_BYTES))
    return causes
