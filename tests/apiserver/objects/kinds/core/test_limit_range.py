"""Validation and defaults of LimitRange (v1)."""

from __future__ import annotations

from uuid import UUID

from tests.apiserver.objects.kinds.cases import accepted, defaults, find, validation

test_validation = validation("""
LimitRange
spec.limits = [{"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1"}}, {"type": "Pod", "default": {"cpu": "1"}}]
> spec.limits[0].min[cpu]: Invalid value: "2": min value 2 is greater than max value 1
> spec.limits[0].defaultRequest[cpu]: Invalid value: "1": min value 2 is greater than default request value 1
> spec.limits[0].default[cpu]: Invalid value: "2": min value 2 is greater than default value 1
> spec.limits[1].default: Forbidden: may not be specified when `type` is 'Pod'

LimitRange
spec.limits = [{"type": "Container", "min": {"cpu": "1"}, "max": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "5"}}]
> spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value: "5": ratio 5 is greater than max/min = 2.000000

LimitRange
spec.limits = [{"type": "Container", "default": {"example.com/gpu": "2"}, "defaultRequest": {"example.com/gpu": "1"}}]
> spec.limits[0].defaultRequest[example.com/gpu]: Invalid value: "1": default value 2 must equal to defaultRequest value 1 in example.com/gpu
""")


test_accepted = accepted("""
apiVersion: v1
kind: LimitRange
metadata: {name: l}
spec: {limits: [{type: Container, default: {cpu: 500m}, defaultRequest: {cpu: 500m}, max: {cpu: "1"}, min: {cpu: 100m}}, {type: Pod, max: {cpu: "2"}, maxLimitRequestRatio: {memory: 2}}, {type: PersistentVolumeClaim, min: {storage: 1Gi}}]}
""")


test_defaults = defaults(
    "v1 limitranges",
    (
        "spec.limits",
        [{"type": "Container", "min": {"cpu": "100m"}, "max": {"memory": "1Gi"}}],
        [
            {
                "type": "Container",
                "min": {"cpu": "100m"},
                "max": {"memory": "1Gi"},
                "default": {"memory": "1Gi"},
                "defaultRequest": {"cpu": "100m", "memory": "1Gi"},
            }
        ],
    ),
    ("spec.limits", [{"type": "Pod", "max": {"cpu": "1"}}], [{"type": "Pod", "max": {"cpu": "1"}}]),
)


def test_a_limit_range_without_a_name_gets_a_uuid():
    limit_range = {"metadata": {"uid": "u"}}
    find("v1 limitranges").prepare_create(limit_range)
    assert UUID(limit_range["metadata"]["name"])
