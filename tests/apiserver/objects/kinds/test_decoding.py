"""Decoding of request bodies: unknown and duplicate fields in JSON and YAML, and bodies that are rejected.

The bodies and messages are those of Kubernetes' field validation. It reports an unknown field once, and nothing inside it.
"""

from __future__ import annotations

import pytest

from apiserver.errors import Cause, StatusError, invalid
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.decoding import decode_body, decode_body_of, decode_options
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import encode
from tests.apiserver.objects.kinds.cases import find

JSON = b"""{
  "apiVersion": "apps/v1", "kind": "Deployment",
  "metadata": {"name": "d", "unknownMeta": 1, "labels": {"a": "1", "a": "2"},
               "ownerReferences": [{"apiVersion": "v1", "kind": "Pod", "name": "x", "uid": "1", "odd": true}]},
  "spec": {
    "unknown1": "val1",
    "unknownDupe": {"a": 1, "a": 2},
    "unknownDupe": "val2",
    "paused": true,
    "paused": false,
    "selector": {"matchLabels": {"app": "nginx"}},
    "template": {
      "metadata": {"labels": {"app": "nginx"}, "unknownNestedMeta": "x"},
      "spec": {"containers": [{
        "name": "nginx", "image": "nginx", "unknownNested": "val1",
        "imagePullPolicy": "Always", "imagePullPolicy": "Never"}]}
    }
  }
}"""

YAML = b"""apiVersion: apps/v1
kind: Deployment
metadata:
  name: d
spec:
  unknown1: val1
  unknownDupe: valDupe
  unknownDupe: valDupe2
  paused: true
  paused: false
  selector:
    matchLabels:
      app: nginx
  template:
    metadata:
      labels:
        app: nginx
    spec:
      containers:
      - name: nginx
        image: nginx
        unknownNested: val1
        imagePullPolicy: Always
        imagePullPolicy: Never
"""
DEPLOYMENTS = catalog.find("apps", "v1", "deployments")
assert DEPLOYMENTS is not None


def test_json_errors_are_in_the_order_of_the_body():
    expected = [
        'unknown field "metadata.unknownMeta"',
        'duplicate field "metadata.labels.a"',
        'unknown field "metadata.ownerReferences[0].odd"',
        'unknown field "spec.unknown1"',
        'unknown field "spec.unknownDupe"',
        'duplicate field "spec.paused"',
        'unknown field "spec.template.metadata.unknownNestedMeta"',
        'unknown field "spec.template.spec.containers[0].unknownNested"',
        'duplicate field "spec.template.spec.containers[0].imagePullPolicy"',
    ]
    body = decode_body(DEPLOYMENTS, JSON, field_validation="Warn")
    assert body.warnings == expected
    assert "paused" not in body.obj["spec"]  # the last value counts, and false is left out
    with pytest.raises(StatusError) as caught:
        decode_body(DEPLOYMENTS, JSON, field_validation="Strict")
    assert caught.value.message == (
        'Deployment in version "v1" cannot be handled as a Deployment: strict decoding error: ' + ", ".join(expected)
    )
    assert decode_body(DEPLOYMENTS, JSON, field_validation="Ignore").warnings == []


def test_yaml_errors_are_duplicates_by_line_then_unknown_fields_by_name():
    unknown = [
        'unknown field "spec.template.spec.containers[0].unknownNested"',
        'unknown field "spec.unknown1"',
        'unknown field "spec.unknownDupe"',
    ]
    lines = [
        'line 8: key "unknownDupe" already set in map',
        'line 10: key "paused" already set in map',
        'line 24: key "imagePullPolicy" already set in map',
    ]
    assert decode_body(DEPLOYMENTS, YAML, yaml=True, field_validation="Warn").warnings == lines + unknown
    with pytest.raises(StatusError) as caught:
        decode_body(DEPLOYMENTS, YAML, yaml=True, field_validation="Strict")
    assert caught.value.message == (
        'Deployment in version "v1" cannot be handled as a Deployment: strict decoding error: yaml: unmarshal errors:\n'
        + "\n".join(f"  {line}" for line in lines)
        + ", "
        + ", ".join(unknown)
    )


def test_long_lists_are_rejected():
    containers = ",".join(["{}"] * 20_001)
    body = f'{{"spec":{{"template":{{"spec":{{"containers":[{containers}]}}}}}}}}'.encode()
    with pytest.raises(StatusError, match=r"spec\.template\.spec\.containers has more than 20000 items") as caught:
        decode_body(DEPLOYMENTS, body)
    assert caught.value.code == 400
    with pytest.raises(StatusError, match=r"metadata\.finalizers has more than 20000 items"):
        decode_body(DEPLOYMENTS, encode({"metadata": {"finalizers": ["a"] * 20_001}}))


def test_error_responses_have_at_most_1000_causes():
    many = [Cause("FieldValueRequired", "Required value", f"spec.x[{index}]") for index in range(5000)]
    status = invalid("apps", "Deployment", "d", many).to_status()
    assert len(status["details"]["causes"]) == 1000
    assert len(status["message"]) < 50_000


def test_bodies_of_other_types():
    binding = b'{"target":{"kind":"Node","name":"n"},"bogus":1}'
    decoded = decode_body_of(binding, find_type("core.v1.Binding"), "", "v1", "Binding")
    assert decoded.obj["target"] == {"kind": "Node", "name": "n"}
    assert decoded.warnings == ['unknown field "bogus"']
    options = decode_options(b'{"kind":"DeleteOptions","apiVersion":"policy/v1","gracePeriodSeconds":0}')
    assert options["gracePeriodSeconds"] == 0
    for body in (b'{"kind":"Pod","apiVersion":"v1"}', b'{"gracePeriodSeconds":"x"}', b"[]"):
        with pytest.raises(StatusError):
            decode_options(body)


@pytest.mark.parametrize("body", [b'{"kind":5}', b'{"apiVersion":[]}', b'{"apiVersion":"a/b/c"}', b'{"metadata":5}'])
def test_malformed_type_information_is_a_bad_request(body: bytes):
    with pytest.raises(StatusError) as caught:
        decode_body(find("v1 pods"), body)
    assert caught.value.code == 400
