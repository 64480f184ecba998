"""The names that Kubernetes reserves for the webhooks and policies that an API server loads from files.

Upstream: pkg/apis/admissionregistration/validation/static_suffix.go.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.features import is_enabled
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.meta import AnyObject, invalid

SUFFIX = ".static.k8s.io"
_RULE = f'names ending with "{SUFFIX}" are reserved for static manifest-based configurations and cannot be managed via the API'


def validate_unreserved_name(obj: AnyObject) -> Causes:
    """An object that an earlier version has created can still be updated."""
    name = obj["metadata"].get("name", "")
    if name.endswith(SUFFIX) and is_new(obj) and is_enabled("ManifestBasedAdmissionControlConfig"):
        yield invalid("metadata.name", name, _RULE)


def warn_about_reserved_name(obj: AnyObject, old: object) -> list[str]:
    if obj["metadata"].get("name", "").endswith(SUFFIX) and is_enabled("StaticNamesWarned"):
        return [f"metadata.name: {_RULE}"]
    return []
