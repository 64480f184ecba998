"""RuntimeClass (node.k8s.io/v1): a container runtime that pods can select by name.

Upstream: pkg/apis/node/validation.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.features import is_enabled
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import check_all, immutable_fields, required_string
from apiserver.objects.kinds.metadata import validate_labels
from apiserver.objects.kinds.pod_template.placement import validate_tolerations
from apiserver.objects.kinds.pod_template.resources import validate_resources
from apiserver.objects.kinds.selectors import deprecated_label_warning
from apiserver.objects.kinds.tables import AGE, NAME, column, table_of
from apiserver.objects.meta import check_dns1123_label, duplicate


def _validate(runtime_class: api.RuntimeClass) -> Causes:
    scheduling = runtime_class.get("scheduling") or {}
    check = required_string if is_enabled("ZeroValuesOnlyRequired") else check_all
    yield from check(runtime_class.get("handler", ""), "handler", check_dns1123_label)
    yield from validate_resources({"limits": (runtime_class.get("overhead") or {}).get("podFixed") or {}}, "overhead")
    yield from validate_labels(scheduling.get("nodeSelector") or {}, "scheduling.nodeSelector")
    tolerations = scheduling.get("tolerations") or []
    path = (
        "scheduling.tolerations" if is_enabled("RuntimeClassTolerationsPath") else "scheduling.tolerations.tolerations"
    )
    yield from validate_tolerations(tolerations, path)
    seen = set()
    for index, toleration in enumerate(tolerations):
        identity = tuple(toleration.get(field, "") for field in ("key", "operator", "value", "effect"))
        if identity in seen:
            yield duplicate(f"scheduling.tolerations[{index}]", toleration)
        seen.add(identity)


def _warn(runtime_class: api.RuntimeClass, old: api.RuntimeClass | None) -> list[str]:
    selector = (runtime_class.get("scheduling") or {}).get("nodeSelector") or {}
    return [
        f"scheduling.nodeSelector: {deprecated_label_warning(key)}" for key in selector if deprecated_label_warning(key)
    ]


RESOURCE = declare(
    "node.k8s.io/v1 runtimeclasses",
    api.RuntimeClass,
    table=table_of(NAME, column("Handler", "handler"), AGE),
    unconditional_update=False,
    create_on_update=True,
    validate=_validate,
    validate_update=immutable_fields("handler"),
    warn=_warn,
)
