"""CSIDriver (storage.k8s.io/v1): the features and requirements of a CSI driver.

Upstream: pkg/apis/storage/v1/defaults.go, pkg/apis/storage/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import choice, unchanged, unique
from apiserver.objects.kinds.strategy import default_fields, spec_changed
from apiserver.objects.kinds.tables import AGE, NAME, NONE, UNSET, column, joined, table_of
from apiserver.objects.meta import invalid, missing, not_supported

_MODES = ("Persistent", "Ephemeral")
_default_fields = default_fields(
    {
        "spec.attachRequired": True,
        "spec.podInfoOnMount": False,
        "spec.storageCapacity": False,
        "spec.fsGroupPolicy": "ReadWriteOnceWithFSType",
        "spec.requiresRepublish": False,
        "spec.seLinuxMount": False,
        "spec.volumeLifecycleModes": ["Persistent"],
    }
)


def _default(driver: api.CSIDriver) -> None:
    _default_fields(driver)
    if is_enabled("VolumeLimitScaling"):
        driver["spec"].setdefault("preventPodSchedulingIfMissing", False)


def _prepare_update(driver: api.CSIDriver, old: api.CSIDriver) -> None:
    """Counts the changes of the spec. Unlike other kinds, a new CSIDriver has no generation."""
    if spec_changed(driver, old):
        driver["metadata"]["generation"] = old["metadata"].get("generation", 0) + 1


def _validate(driver: api.CSIDriver) -> Causes:
    spec = driver.get("spec") or {}
    needed = ("attachRequired", "podInfoOnMount", "storageCapacity")
    yield from (missing(f"spec.{field}") for field in needed if spec.get(field) is None)
    policies = ("File", "None", "ReadWriteOnceWithFSType")
    yield from choice(spec.get("fsGroupPolicy"), "spec.fsGroupPolicy", policies, nullable=True)
    requests, in_secrets = spec.get("tokenRequests") or [], spec.get("serviceAccountTokenInSecrets")
    audiences: set[str] = set()
    for index, request in enumerate(requests):
        where, seconds = f"spec.tokenRequests[{index}]", request.get("expirationSeconds")
        if duplicates := unique(request.get("audience", ""), f"{where}.audience", audiences):
            yield from duplicates
        elif seconds is not None and not 600 <= seconds <= 2**32:
            limit = "less than 10 minutes" if seconds < 600 else "larger than 2^32 seconds"
            yield invalid(f"{where}.expirationSeconds", seconds, f"may not specify a duration {limit}")
    if in_secrets is not None and not requests:
        why = "serviceAccountTokenInSecrets is set but no tokenRequests are specified"
        yield invalid("spec.serviceAccountTokenInSecrets", in_secrets, why)
    unsupported = [mode for mode in spec.get("volumeLifecycleModes") or () if mode not in _MODES]
    yield from (not_supported("spec.volumeLifecycleModes", mode, _MODES) for mode in unsupported)
    period = spec.get("nodeAllocatableUpdatePeriodSeconds")
    if period is not None and period < 10:
        yield invalid("spec.nodeAllocatableUpdatePeriodSeconds", period, "must be greater than or equal to 10 seconds")


def _validate_update(driver: api.CSIDriver, old: api.CSIDriver) -> Causes:
    spec, before = driver["spec"], old["spec"]
    yield from unchanged(spec.get("attachRequired"), "spec.attachedRequired", before.get("attachRequired"))  # sic
    modes = spec.get("volumeLifecycleModes")
    yield from unchanged(modes, "spec.volumeLifecycleModes", before.get("volumeLifecycleModes"))


def _warn(driver: api.CSIDriver, old: api.CSIDriver | None) -> list[str]:
    spec = driver.get("spec") or {}
    if not is_enabled("CSIServiceAccountTokenSecrets"):
        return []
    if not spec.get("tokenRequests") or spec.get("serviceAccountTokenInSecrets") is not None:
        return []
    if old is not None and old["spec"].get("tokenRequests") == spec["tokenRequests"]:
        return []
    message = "if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes"
    return [f"spec.serviceAccountTokenInSecrets is unset; {message}"]


def _audiences(requests: list[api.StorageV1TokenRequest] | None) -> str:
    return UNSET if requests is None else joined("audience")(requests)


RESOURCE = declare(
    "storage.k8s.io/v1 csidrivers",
    api.CSIDriver,
    table=table_of(
        NAME,
        column("AttachRequired", "spec.attachRequired", True, "boolean"),
        column("PodInfoOnMount", "spec.podInfoOnMount", False, "boolean"),
        column("StorageCapacity", "spec.storageCapacity", False, "boolean"),
        column("TokenRequests", "spec.tokenRequests", None, show=_audiences),
        column("RequiresRepublish", "spec.requiresRepublish", False, "boolean"),
        column("Modes", "spec.volumeLifecycleModes", show=lambda modes: ",".join(modes) or NONE),
        AGE,
    ),
    unconditional_update=False,
    returns_deleted=True,
    defaults=_default,
    prepare_update=_prepare_update,
    validate=_validate,
    warn=_warn,
    validate_update=_validate_update,
)
