"""Validates signer names for the kinds of certificates.k8s.io.

Upstream: ValidateSignerName in pkg/apis/core/validation.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects.kinds.fields import dns_subdomain
from apiserver.objects.meta import invalid, missing


def validate_signer(name: str, path: str) -> list[Cause]:
    """Validates a signer name, which is a domain and a path: example.com/signer-name."""
    if not name:
        return [missing(path)]
    domain, slash, rest = name.partition("/")
    if not slash or "/" in rest:
        why = "must be a fully qualified domain and path of the form 'example.com/signer-name'"
        return [invalid(path, name, why)]
    causes = dns_subdomain(domain, path)
    if "." not in domain:
        causes.append(invalid(path, domain, "should be a domain with at least two segments separated by dots"))
    return causes + (dns_subdomain(rest, path) if rest else [invalid(path, rest, "must be non-empty")])
