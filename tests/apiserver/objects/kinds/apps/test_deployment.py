"""Validation, updates, scale, table rows and warnings of Deployment (apps/v1)."""

from __future__ import annotations

from typing import Any

from apiserver.objects.kinds.decoding import decode_object
from apiserver.objects.kinds.scaling import apply_scale, scale_of, validate_scale
from apiserver.objects.meta import deep_copy, set_field, strategic_merge
from tests.apiserver.objects.kinds.cases import accepted, cells, create, find, validation

test_validation = validation("""
Deployment
unset spec.template.metadata
> spec.template.metadata.labels: Invalid value: null: `selector` does not match template `labels`

Deployment
spec.selector = {}
> spec.selector: Invalid value: {}: empty selector is invalid for deployment

Deployment
spec.selector = {"matchExpressions": [{"key": "a", "operator": "Odd"}]}
> spec.selector.matchExpressions[0].operator: Invalid value: "Odd": not a valid selector operator
> spec.selector: Invalid value: {"matchExpressions":[{"key":"a","operator":"Odd"}]}: invalid label selector

Deployment
spec.strategy = {"type": "RollingUpdate", "rollingUpdate": {"maxUnavailable": "x", "maxSurge": "110%"}}
> spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "x": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')

Deployment
spec.strategy = {"type": "Recreate", "rollingUpdate": {}}
> spec.strategy.rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'

Deployment
spec.minReadySeconds = 600
> spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds

Deployment
spec.template.spec.activeDeadlineSeconds = 3
spec.template.spec.containers.0.image = ""
> spec.template.spec.containers[0].image: Required value
> spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in ReplicaSet is not Supported

Deployment
spec.template.metadata.labels = {"a": "b", "c": "d"}
then spec.selector = {"matchLabels": {"c": "d"}}
> spec.selector: Invalid value: {"matchLabels":{"c":"d"}}: field is immutable

Deployment
then spec.replicas = 7

Deployment
then spec.strategy.rollingUpdate.maxUnavailable = "150%"
> spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "150%": must not be greater than 100%

Deployment
then spec.strategy.rollingUpdate.maxUnavailable = -1
> spec.strategy.rollingUpdate.maxUnavailable: Invalid value: -1: must be greater than or equal to 0

Deployment
then spec.strategy.rollingUpdate.maxUnavailable = "x"
> spec.strategy.rollingUpdate.maxUnavailable: Invalid value: "x": a valid percent…

Deployment
then spec.progressDeadlineSeconds = 0
> spec.progressDeadlineSeconds: Invalid value: 0: must be greater than minReadySeconds

Deployment
then status = {"replicas": 1, "readyReplicas": 2, "availableReplicas": 3, "observedGeneration": -1}
> status.observedGeneration: Invalid value: -1: must be greater than or equal to 0
> status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas
> status.availableReplicas: Invalid value: 3: cannot be greater than status.replicas
> status.availableReplicas: Invalid value: 3: cannot be greater than readyReplicas
""")

test_accepted = accepted("""
apiVersion: apps/v1
kind: Deployment
metadata: {name: dep}
spec:
  replicas: 3
  strategy: {type: RollingUpdate, rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}}
  selector: {matchLabels: {app: web}, matchExpressions: [{key: tier, operator: In, values: [cache]}]}
  template: {metadata: {labels: {app: web, tier: cache}, annotations: {Prometheus.io/Scrape: "true"}}, spec: {containers: [{name: c, image: x}], imagePullSecrets: [{name: r}]}}
""")


TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "nginx"}]}}
DEPLOYMENT = {"metadata": {}, "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE}}


def test_generation_increases_with_spec_and_annotations():
    deployments = find("apps/v1 deployments")
    old = create(deployments, DEPLOYMENT)
    for path, value, expected in (
        ("spec.replicas", 3, True),
        ("metadata.annotations", {"a": "b"}, True),
        ("metadata.labels", {"a": "b"}, False),
        ("status.replicas", 3, False),
    ):
        new = deep_copy(old)
        set_field(new, path, value)
        assert deployments.generation_changed(new, old) is expected


def test_strategic_merge_of_containers():
    """A new container becomes the first, and the directive `$patch: delete` removes one."""
    deployments = find("apps/v1 deployments")
    deployment = create(deployments, DEPLOYMENT)

    def patched(*containers: dict[str, Any]) -> list[str]:
        patch = {"spec": {"template": {"spec": {"containers": list(containers)}}}}
        made = deep_copy(strategic_merge(deployment, patch, deployments.schema))
        assert decode_object(made, deployments.schema, "v1", "Deployment") == []
        return [container["name"] for container in made["spec"]["template"]["spec"]["containers"]]

    assert patched({"name": "d", "image": "two"}) == ["d", "c"]
    assert patched({"name": "d", "image": "two"}, {"name": "c", "$patch": "delete"}) == ["d"]


def test_scale():
    deployments = find("apps/v1 deployments")
    deployment = create(deployments, DEPLOYMENT)
    deployment["metadata"]["labels"] = {"not": "shown"}
    assert scale_of(deployments, deployment) == {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {"name": "x", "namespace": "default"},
        "spec": {"replicas": 1},
        "status": {"replicas": 0, "selector": "a=b"},
    }
    apply_scale(deployments, deployment, {"spec": {}})
    assert deployment["spec"]["replicas"] == 0
    assert scale_of(deployments, deployment)["spec"] == {}
    scale = scale_of(deployments, deployment)
    assert validate_scale(deployments, scale) == []
    scale["spec"] = {"replicas": -1}
    assert [cause.field for cause in validate_scale(deployments, scale)] == ["spec.replicas"]


def test_template_warnings_are_returned_only_if_it_changes():
    warn = find("apps/v1 deployments").warn
    assert warn is not None
    deployment = {
        "metadata": {"name": "x", "generation": 2},
        "spec": {
            "template": {
                "metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/c": "runtime/default"}},
                "spec": {"containers": [{"name": "c", "image": "nginx"}]},
            }
        },
    }
    warning = (
        "spec.template.metadata.annotations[container.apparmor.security.beta.kubernetes.io/c]: deprecated since v1.30; "
        'use the "appArmorProfile" field instead'
    )
    assert warn(deployment, None) == [warning]
    assert warn(deployment, {"metadata": {"generation": 1}}) == [warning]
    assert warn(deployment, {"metadata": {"generation": 2}}) == []


def test_rows_of_deployments_and_replica_sets():
    template = {"spec": {"containers": [{"name": "c", "image": "i"}, {"name": "d", "image": "j"}]}}
    spec = {"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": template}
    status = {"replicas": 4, "readyReplicas": 2, "updatedReplicas": 1, "availableReplicas": 2}
    wide = ["c,d", "i,j", "a=b"]
    assert cells("apps/v1 deployments", {"spec": spec, "status": status}) == ["x", "2/3", 1, 2, "5m", *wide]
    assert cells("apps/v1 replicasets", {"spec": spec, "status": status}) == ["x", 3, 4, 2, "5m", *wide]


def test_the_finalizers_of_a_scale_need_a_domain():
    scale = {"metadata": {"name": "x", "namespace": "default", "finalizers": ["plain"]}}
    assert [cause.field for cause in validate_scale(find("apps/v1 deployments"), scale)] == ["metadata.finalizers[0]"]


def test_a_collision_count_of_zero_cannot_be_removed():
    causes = find("apps/v1 deployments").validate_status({"status": {}}, {"status": {"collisionCount": 0}})
    assert [cause.field for cause in causes] == ["status.collisionCount"]
