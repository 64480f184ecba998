"""Samples of built-in kinds, and the toggles of a sample."""

from __future__ import annotations

import pytest

from apiserver import ExplorationError, LocalCluster
from apiserver.explore.properties.changes import derive_changes, derive_toggles, find_rejection
from apiserver.explore.properties.samples import MissingCrdError, hide_secret_values, read_samples
from apiserver.explore.steps import build_scenario
from apiserver.testing.access import backend_of, thread_of

NAMESPACE = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}"
SECRET = "{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: shop}, stringData: {pin: '739'}}"
CONFIG_MAP = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {port: '8080'}}"
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: "nginx:1.27", envFrom: [{secretRef: {name: login}}]}]}
"""
INGRESS = """
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: shop.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}
"""

pytestmark = pytest.mark.kube(nodes=0, controllers=None)


def read(*documents: str):
    return read_samples("\n---\n".join(documents), [], ["default"])


def test_built_in_objects_are_samples_except_for_the_namespace_that_holds_them():
    companions = {}
    for sample in read(DEPLOYMENT, SECRET, NAMESPACE):
        companions[sample.label] = [obj["kind"] for obj in sample.companions]
    assert companions == {"deployment/web": ["Namespace", "Secret"], "secret/login": ["Namespace"]}


def test_a_namespace_alone_is_a_sample():
    [sample] = read(NAMESPACE)
    assert not sample.companions
    assert sample.build_step("delete") == {"delete": "namespaces/shop"}


def test_a_custom_resource_without_a_crd_does_not_make_its_companion_a_sample():
    with pytest.raises(MissingCrdError, match="it is Box of example.com/v1;"):
        read(SECRET, "{apiVersion: example.com/v1, kind: Box, metadata: {name: a}}")


def test_a_removed_version_of_a_built_in_kind_needs_no_crd():
    with pytest.raises(ExplorationError, match="v1beta1, which Kubernetes does not serve"):
        read(INGRESS.replace("/v1", "/v1beta1"))


@pytest.mark.integration
@pytest.mark.parametrize(
    ("source", "expected"),
    [
        pytest.param(SECRET, "data.pin: remove", id="Secret"),
        pytest.param(CONFIG_MAP, 'data.port: set to "8081"', id="ConfigMap"),
        pytest.param(DEPLOYMENT, "spec.replicas: set to 3", id="Deployment"),
        pytest.param(INGRESS, 'spec.rules[0].host: set to "other-shop.example.com"', id="Ingress"),
    ],
)
def test_each_accepted_change_of_a_built_in_sample_can_be_undone(kube: LocalCluster, source: str, expected: str):
    [sample] = read(source)
    kube.apply([*sample.companions, sample.obj])

    def read_content():
        return kube.get(sample.label, namespace=sample.name.namespace) | {"metadata": None}

    original = read_content()
    accepted = []
    for change in derive_changes(sample.obj, sample.schema):
        if thread_of(kube).run(find_rejection, backend_of(kube).client(), sample.resource, sample.obj, change):
            continue
        accepted.append(f"{change.field}: {change.text}")
        build_scenario([sample.build_step("patch") | {"with": change.patch}])(kube)
        assert read_content() != original, change.id
        build_scenario([sample.build_step("patch") | {"with": change.undo}])(kube)
        assert read_content() == original, change.id
    assert expected in accepted


def test_the_labels_and_annotations_of_a_built_in_sample_are_changed(kube: LocalCluster):
    [sample] = read(CONFIG_MAP.replace("settings", "settings, annotations: {expose: 'true'}, labels: {tier: web}"))
    kube.apply(sample.obj)
    accepted = set()
    for change in derive_changes(sample.obj, sample.schema):
        if not thread_of(kube).run(find_rejection, backend_of(kube).client(), sample.resource, sample.obj, change):
            accepted.add(change.id)
    assert accepted >= {"value:metadata.annotations.expose", "value:metadata.labels.tier"}


def test_metadata_that_is_no_map_is_rejected():
    with pytest.raises(ExplorationError, match="the metadata of a ConfigMap in the sample is not a map"):
        read("{apiVersion: v1, kind: ConfigMap, metadata: blog}")


def test_printed_steps_are_valid_without_the_values_of_a_secret(kube: LocalCluster):
    [sample] = read(SECRET)
    steps = [{"apply": obj} for obj in (*sample.companions, sample.obj)]
    for change in derive_changes(sample.obj, sample.schema):
        steps += [sample.build_step("patch") | {"with": patch} for patch in (change.patch, change.undo)]
    printed = [hide_secret_values(step) for step in steps]
    assert "739" not in str(printed)
    assert sample.obj["data"]["pin"] not in str(printed)
    build_scenario(printed)(kube)


def test_toggles_flip_booleans_and_prefer_to_scale_down():
    spec = {"replicas": 3, "shards": 1, "spares": 0, "quorum": 3, "tls": False, "paused": False, "ratio": 0.5}
    open_map = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    spec_schema = open_map | {"properties": {"quorum": {"type": "integer", "minimum": 3}}}
    sample = {"apiVersion": "example.com/v1", "kind": "Box", "metadata": {"name": "a"}, "spec": spec}
    toggles = derive_toggles(sample, {"type": "object", "properties": {"spec": spec_schema}})
    assert [[(change.patch["spec"], change.is_increase) for change in toggle] for toggle in toggles] == [
        [({"replicas": 2}, False), ({"replicas": 4}, True)],
        [({"shards": 2}, True)],
        [({"spares": 1}, True)],
        [({"quorum": 4}, True)],
        [({"tls": True}, False)],
    ]
