"""Computes the status of a CRD: its accepted names and its conditions, such as Established and Terminating.

A name belongs to the first CRD that has it in acceptedNames. If some names of a CRD conflict, its other names are still
accepted, but the CRD is not served, unless it was served before.

Upstream: apiextensions-apiserver/pkg/controller/{status,establish,apiapproval,nonstructuralschema}.
"""

from __future__ import annotations

import re
from base64 import b64decode
from contextlib import suppress
from typing import Any

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.meta import Object, deep_copy, find_field, is_condition_true, set_condition
from apiserver.objects.meta.values.urls import parse_request_uri

CA_BUNDLE = "spec.conversion.webhook.clientConfig.caBundle"
_CERTIFICATE = re.compile(rb"-----BEGIN CERTIFICATE-----[^-]*+-----END CERTIFICATE-----")
FINALIZER = "customresourcecleanup.apiextensions.k8s.io"


def _condition(type: str, status: str, reason: str, message: str) -> Object:
    return {"type": type, "status": status, "reason": reason, "message": message}


ESTABLISHED = _condition("Established", "True", "InitialNamesAccepted", "the initial names have been accepted")
NOT_ACCEPTED = _condition("Established", "False", "NotAccepted", "not all names are accepted")
_INVALID_CA = _condition("Established", "False", "InvalidCABundle", "The conversion webhook CABundle is invalid")
DELETION_PENDING = _condition(
    "Terminating",
    "True",
    "InstanceDeletionPending",
    "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon",
)
INSTALLING = _condition("Established", "False", "Installing", "the initial names have been accepted")
DELETION_IN_PROGRESS = _condition(
    "Terminating", "True", "InstanceDeletionInProgress", "CustomResource deletion is in progress"
)
DELETION_DONE = _condition("Terminating", "False", "InstanceDeletionCompleted", "removed all instances")
_NO_CONFLICTS = _condition("NamesAccepted", "True", "NoConflicts", "no conflicts found")

APPROVAL = "api-approved.kubernetes.io"
"""Annotation that CRDs in the API groups of the Kubernetes project must have."""
_NEEDED = 'protected groups must have approval annotation "api-approved.kubernetes.io"'
_LINK = "see https://github.com/kubernetes/enhancements/pull/1111"

# Each entry is (field, condition reason on a conflict, set of names in which the name must be unique).
_UNIQUE_NAMES = (
    ("plural", "PluralConflict", "resources"),
    ("singular", "SingularConflict", "resources"),
    ("shortNames", "ShortNamesConflict", "resources"),
    ("kind", "KindConflict", "kinds"),
    ("listKind", "ListKindConflict", "kinds"),
)


def remove_condition(status: Object, type: str) -> None:
    kept = [condition for condition in status.get("conditions") or () if condition.get("type") != type]
    if len(kept) != len(status.get("conditions") or ()):
        status["conditions"] = kept


class Names:
    """The names that are taken in an API group, each with the UID of its CRD."""

    __slots__ = ("_owners",)

    def __init__(self) -> None:
        self._owners: dict[tuple[str, str], str] = {}

    def take(self, uid: str, names: Object) -> None:
        for field, _, among in _UNIQUE_NAMES:
            for name in _as_list(names.get(field)):
                self._owners.setdefault((among, name), uid)

    def is_taken(self, among: str, name: str, uid: str) -> bool:
        """Returns whether another CRD owns the name."""
        return self._owners.get((among, name), uid) != uid


def _as_list(names: Any) -> list[str]:
    return names if isinstance(names, list) else [names] if names else []


def accept_names(crd: Object, taken: Names, now: str) -> Object:
    """Returns the new status of the CRD, and adds its names to `taken`."""
    uid = crd["metadata"].get("uid", "")
    status: Object = deep_copy(crd.get("status") or {})
    requested, accepted = crd["spec"]["names"], dict(status.get("acceptedNames") or {})
    problem: Object | None = None
    for field, reason, among in _UNIQUE_NAMES:
        wanted, current = requested.get(field), accepted.get(field)
        conflicts = [
            f'"{name}" is already in use'
            for name in _as_list(wanted)
            if wanted != current and taken.is_taken(among, name, uid)
        ]
        if conflicts:
            message = conflicts[0] if len(conflicts) == 1 else f"[{', '.join(conflicts)}]"
            problem = _condition("NamesAccepted", "False", reason, message)
        elif wanted:
            accepted[field] = wanted
        else:
            accepted.pop(field, None)
    if requested.get("categories"):
        accepted["categories"] = requested["categories"]
    else:
        accepted.pop("categories", None)
    status["acceptedNames"] = accepted
    taken.take(uid, accepted)
    set_condition(status, problem or _NO_CONFLICTS, now)
    if not is_condition_true({"status": status}, "Established"):
        set_condition(status, NOT_ACCEPTED if problem else _INVALID_CA if has_invalid_ca(crd) else ESTABLISHED, now)
    return status


def has_usual_status(crd: Object) -> bool:
    """Returns whether a CRD is established under its own names, and needs no condition about approval or deletion."""
    status = crd.get("status") or {}
    conditions = [{**condition, "lastTransitionTime": ""} for condition in status.get("conditions") or ()]
    return (
        conditions == [{**condition, "lastTransitionTime": ""} for condition in (_NO_CONFLICTS, ESTABLISHED)]
        and status.get("acceptedNames") == crd["spec"]["names"]
        and approval_condition(crd) is None
        and not crd["metadata"].get("deletionTimestamp")
    )


def has_invalid_ca(crd: api.CustomResourceDefinition | Object) -> bool:
    """Returns whether the conversion webhook has a caBundle without a certificate, such as the placeholder "Cg=="."""
    bundle = find_field(crd, CA_BUNDLE)
    if not bundle:
        return False
    from cryptography import x509  # noqa: PLC0415 - it is slow to load

    for block in _CERTIFICATE.findall(b64decode(bundle)):
        with suppress(ValueError):
            x509.load_pem_x509_certificate(block)
            return False
    return True


def structural_condition(crd: Object) -> Object | None:
    """Returns the NonStructuralSchema condition, or None if all schemas are structural.

    This server accepts only structural schemas.
    """
    from apiserver.objects.meta.structural import check_structural, format_causes  # noqa: PLC0415 - only CRDs need it

    causes: list[Cause] = []
    for index, version in enumerate(crd["spec"].get("versions") or ()):
        schema = (version.get("schema") or {}).get("openAPIV3Schema")
        if schema is not None:
            causes += check_structural(schema, f"spec.versions[{index}].schema.openAPIV3Schema")
    if not causes:
        return None
    return _condition("NonStructuralSchema", "True", "Violations", format_causes(causes))


def approval_condition(crd: api.CustomResourceDefinition | Object) -> Object | None:
    """Returns the KubernetesAPIApprovalPolicyConformant condition, or None if the group needs no approval."""
    group = f".{crd['spec'].get('group', '')}"
    if not group.endswith((".k8s.io", ".kubernetes.io")):
        return None
    approval = (crd["metadata"].get("annotations") or {}).get(APPROVAL)
    if not approval:
        status, reason, message = "False", "MissingAnnotation", f"{_NEEDED}, {_LINK}"
    elif approval.startswith("unapproved"):
        status, reason, message = "False", "UnapprovedAnnotation", f'not approved: "{approval}"'
    elif _is_url(approval):
        status, reason, message = "True", "ApprovedAnnotation", f"approved in {approval}"
    else:
        form = 'with either a URL or a reason starting with "unapproved"'
        status, reason, message = "False", "InvalidAnnotation", f"{_NEEDED} {form}, {_LINK}"
    return _condition("KubernetesAPIApprovalPolicyConformant", status, reason, message)


def _is_url(text: str) -> bool:
    try:
        return bool(parse_request_uri(text).host)
    except ValueError:
        return False
