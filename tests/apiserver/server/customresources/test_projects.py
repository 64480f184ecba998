"""CRDs with the schema constructs of popular projects can be installed, and validate their objects."""

from __future__ import annotations

from typing import Any

import pytest
import yaml

from tests.apiserver.server.customresources.conftest import Api, make_crd, version
from tests.helpers.repetitions import integration_after_rows

# Like JobSet: pod templates in lists, lists by key, and rules that compare a list with its former value.
JOB_GROUP = """
type: object
required: [jobs]
properties:
  jobs:
    type: array
    maxItems: 20
    x-kubernetes-list-type: map
    x-kubernetes-list-map-keys: [name]
    x-kubernetes-validations:
    - {rule: 'self.map(j, j.name) == oldSelf.map(j, j.name)', message: names cannot change}
    items:
      type: object
      required: [name, template]
      properties:
        name: {type: string, maxLength: 63}
        replicas: {type: integer, format: int32, default: 1, minimum: 1}
        dependsOn:
          type: array
          maxItems: 10
          items: {type: object, required: [name], properties: {name: {type: string, maxLength: 63}, status: {type: string, enum: [Ready, Complete]}}}
          x-kubernetes-list-type: map
          x-kubernetes-list-map-keys: [name]
        template:
          type: object
          x-kubernetes-embedded-resource: true
          properties:
            metadata: {type: object}
            spec:
              type: object
              required: [containers]
              properties:
                containers:
                  type: array
                  items:
                    type: object
                    required: [name]
                    properties:
                      name: {type: string}
                      ports:
                        type: array
                        x-kubernetes-list-type: map
                        x-kubernetes-list-map-keys: [containerPort, protocol]
                        items: {type: object, required: [containerPort], properties: {containerPort: {type: integer, format: int32}, protocol: {type: string, default: TCP}}}
                      resources:
                        type: object
                        properties:
                          limits:
                            type: object
                            additionalProperties:
                              anyOf: [{type: integer}, {type: string}]
                              pattern: '^(\\+|-)?[0-9]+(\\.[0-9]+)?([KMGTPE]i|[numkMGTPE])?$'
                              x-kubernetes-int-or-string: true
                nodeSelector: {type: object, additionalProperties: {type: string}, x-kubernetes-map-type: atomic}
                volumes: {type: array, items: {type: object, x-kubernetes-preserve-unknown-fields: true}}
  network: {type: object, properties: {subdomain: {type: string}}, x-kubernetes-validations: [{rule: self == oldSelf, message: Value is immutable}]}
x-kubernetes-validations:
- {rule: 'self.jobs.all(j, !has(j.dependsOn) || j.dependsOn.all(d, self.jobs.exists(o, o.name == d.name)))', message: unknown dependency}
"""  # noqa: E501
GROUP_SPEC: dict[str, Any] = {
    "jobs": [
        {
            "name": "main",
            "template": {
                "apiVersion": "v1",
                "kind": "Pod",
                "spec": {
                    "containers": [
                        {
                            "name": "c",
                            "ports": [{"containerPort": 80}],
                            "resources": {"limits": {"cpu": 2, "memory": "1Gi"}},
                        }
                    ]
                },
            },
        }
    ]
}

# Like Kubeflow Trainer: references whose fields have the names of keywords, and alternatives.
TRAINING = """
type: object
properties:
  runtime:
    type: object
    required: [name]
    properties: {name: {type: string}, kind: {type: string, default: Runtime}, namespace: {type: string}}
    x-kubernetes-validations: [{rule: '!has(self.namespace)', message: must be in the same namespace}]
  nodes: {anyOf: [{type: integer}, {type: string}], x-kubernetes-int-or-string: true, x-kubernetes-validations: [{rule: "type(self) == int || self in ['auto', 'cpu']"}]}
  policy:
    type: object
    properties: {torch: {type: object, properties: {processes: {type: integer}}}, mpi: {type: object, properties: {slots: {type: integer}}}}
    x-kubernetes-validations: [{rule: '!(has(self.torch) && has(self.mpi))', message: Only one of the policies can be configured}]
"""  # noqa: E501

# Like Tetragon: deep lists with limits, and fields called return and if.
TRACING = """
type: object
properties:
  probes:
    type: array
    maxItems: 100
    items:
      type: object
      required: [call]
      properties:
        call: {type: string}
        return: {type: boolean, default: false}
        if: {type: string}
        returnArg: {type: object, required: [type], properties: {type: {type: string, enum: [auto, int, string]}}}
        selectors:
          type: array
          maxItems: 5
          items:
            type: object
            properties:
              matchArgs: {type: array, maxItems: 5, items: {type: object, properties: {index: {type: integer, format: int32, minimum: 0}, values: {type: array, maxItems: 4, items: {type: string}}}}}
      x-kubernetes-validations:
      - {rule: '!has(self.returnArg) || self.return', message: a returnArg needs return}
      - {rule: '!has(self.if) || self.if.size() > 0'}
"""  # noqa: E501


@pytest.mark.parametrize(
    ("schema", "accepted", "rejected", "why"),
    integration_after_rows(
        1,
        [
            (
                JOB_GROUP,
                GROUP_SPEC,
                {"jobs": [{**GROUP_SPEC["jobs"][0], "dependsOn": [{"name": "other", "status": "Ready"}]}]},
                "unknown dependency",
            ),
            (
                TRAINING,
                {"runtime": {"name": "r"}, "nodes": "auto"},
                {"runtime": {"name": "r", "namespace": "n"}},
                "must be in",
            ),
            (TRAINING, {"nodes": 3, "policy": {"mpi": {}}}, {"policy": {"mpi": {}, "torch": {}}}, "Only one of"),
            (
                TRACING,
                {
                    "probes": [
                        {
                            "call": "open",
                            "return": True,
                            "returnArg": {"type": "int"},
                            "selectors": [{"matchArgs": [{}]}],
                        }
                    ]
                },
                {"probes": [{"call": "open", "returnArg": {"type": "int"}}]},
                "a returnArg needs return",
            ),
        ],
    ),
    ids=["job-group", "references", "alternatives", "tracing"],
)
async def test_crds_install(api: Api, schema: str, accepted: Any, rejected: Any, why: str):
    whole = {"type": "object", "properties": {"spec": yaml.safe_load(schema)}}
    await api.declare(make_crd(version(schema={"openAPIV3Schema": whole}), plural="samples"))
    samples = "/apis/ex.io/v1/namespaces/default/samples"
    sample = {"apiVersion": "ex.io/v1", "kind": "Sample", "metadata": {"name": "a"}}
    await api.create(samples, {**sample, "spec": accepted})
    status, error = await api.call("POST", samples, {**sample, "metadata": {"name": "b"}, "spec": rejected})
    assert (status, error["reason"]) == (422, "Invalid")
    assert why in error["message"]
