"""The changes that `explore` derives from a sample are valid, for the custom resource and for what is made of it."""

from __future__ import annotations

from copy import deepcopy
from typing import Any

import pytest
import yaml

from apiserver import StatusError
from apiserver.client import Client, Object
from apiserver.explore.properties.changes import Change, derive_broken, derive_changes, find_rejection, list_unchanged
from apiserver.objects.meta import merge_patch
from apiserver.testing.commands.objects import ObjectCommands
from apiserver.testing.local_backend import LocalBackend
from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.crds.objects import Values
from tests.apiserver.differential.crds.schemas import Schemas

ANY = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
STRING, INTEGER, BOOLEAN = ({"type": name} for name in ("string", "integer", "boolean"))
STRING_MAP = {"type": "object", "additionalProperties": STRING}
SITES = "example.com/v1/sites"
WORKLOAD = yaml.safe_load("""
replicas: 2
selector: {matchLabels: {app: web}}
template:
  metadata: {labels: {app: web, tier: front}}
  spec:
    serviceAccountName: default
    nodeSelector: {kubernetes.io/arch: amd64}
    containers:
      - name: web
        image: nginx:1.27
        imagePullPolicy: IfNotPresent
        args: [--workers=4, --name, $(NAME)]
        env: [{name: NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: MODE, value: fast}]
        ports: [{name: http-dashboard, containerPort: 8080, protocol: TCP}]
        livenessProbe: {httpGet: {port: http-dashboard, path: /health}, successThreshold: 1, periodSeconds: 10}
        resources: {requests: {cpu: 1, memory: 1Gi}, limits: {cpu: 1, memory: 1Gi}}
        volumeMounts: [{name: cache, mountPath: /cache}]
    volumes: [{name: cache, emptyDir: {}}]
""")


def struct(*required: str, **properties: Object) -> Object:
    return {"type": "object", "properties": properties} | ({"required": [*required]} if required else {})


def site(**fields: Any) -> Object:
    return {
        "apiVersion": "example.com/v1",
        "kind": "Site",
        "metadata": {"name": "blog", "namespace": "default"},
    } | fields


def derive(spec: Object, schema: Object = ANY, names: tuple[str, ...] = ()) -> dict[str, Any]:
    """Returns the changed spec of each change, by id."""
    return {change.id: change.changed["spec"] for change in derive_changes(site(spec=spec), struct(spec=schema), names)}


async def install(client: Client, schema: Object, plural: str = "sites", kind: str = "Site") -> Object:
    """Returns the schema as it is stored."""
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [version],
    }
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "spec": spec}
    [stored] = await ObjectCommands(client).apply(crd | {"metadata": {"name": f"{plural}.example.com"}})
    return stored["spec"]["versions"][0]["schema"]["openAPIV3Schema"]


@pytest.mark.parametrize(
    ("name", "value", "schema", "expected"),
    [
        ("replicas", 2, INTEGER, 3),
        ("replicas", 3, INTEGER | {"maximum": 3}, 2),
        ("minReplicas", 2, INTEGER, 1),
        ("blockSize", 512, INTEGER | {"multipleOf": 512}, 1024),
        ("debug", True, BOOLEAN, False),
        ("mode", "Fast", STRING | {"enum": ["Fast", "Safe"]}, "Safe"),
        ("serviceType", "ClusterIP", STRING, "NodePort"),
        ("image", "nginx:1.27", STRING, "nginx:1.28"),
        ("image", "localhost:5000/web", STRING, "localhost:5000/web:stable"),
        ("image", "web:v1@sha256:0123", STRING, "web:v2"),
        ("version", "8.0.9", STRING, "8.0.10"),
        ("storage", "1Gi", STRING, "2Gi"),
        ("timeout", "30s", STRING, "31s"),
        ("maxSurge", "25%", {"x-kubernetes-int-or-string": True}, "26%"),
        ("schedule", "*/59 * * * *", STRING, "0 3 1 1 *"),
        ("host", "blog.example.com", STRING | {"format": "hostname"}, "other-blog.example.com"),
        ("code", "abc", STRING | {"pattern": "^[a-z]{3}$"}, "aba"),
        ("settings", '{"a": true}', STRING, '{"a": true}\n'),
        ("password", "hunter2", STRING, "other-password"),
        ("command", ["sleep", "60"], {"type": "array", "items": STRING}, ["sleep", "61"]),
    ],
)
def test_another_value_stays_close_to_that_of_the_sample(name, value, schema, expected):
    assert derive({name: value}, struct(**{name: schema}))[f"value:spec.{name}"] == {name: expected}


def test_the_fields_of_the_sample_come_first_and_then_the_well_known_ones():
    schema = struct(
        "image",
        debug=BOOLEAN,
        image=STRING,
        hosts={"type": "array", "items": STRING},
        worker=struct(metadata=struct(name=STRING, labels=STRING_MAP)),
        tls=struct("secretName", secretName=STRING),
        paused=BOOLEAN,
    )
    changes = derive_changes(site(spec={"image": "web:1", "hosts": ["a", "b"]}), struct(spec=schema))
    assert [(change.id, change.text, change.in_sample) for change in changes] == [
        ("value:spec.image", 'set to "web:2"', True),
        ("value:spec.hosts", 'set to ["a", "b2"]', True),
        ("add-item:spec.hosts", 'add "b2"', True),
        ("remove-item:spec.hosts", "remove item 2", True),
        ("remove:spec.hosts", "remove", True),
        ("add:spec.worker.metadata.labels", 'set to {"example.com/other": "other"}', False),
        ("add:spec.debug", "set to true", False),
    ]


def test_a_field_that_the_sample_needs_keeps_its_value_and_the_coverage_says_why():
    spec = {"secretName": "a", "issuerRef": {"name": "b"}, "backend": "shop", "suspend": False, "engine": "InnoDB"}
    assert derive(spec, names=("shop",)) == {}
    assert list_unchanged(site(spec=spec), struct(spec=ANY), ["shop"]) == {
        "spec.secretName": "it refers to another object",
        "spec.issuerRef.name": "it refers to another object",
        "spec.backend": "it refers to another object",
        "spec.suspend": "it stops the operator from acting",
        "spec.engine": "no other valid value is known",
    }


def test_a_custom_resource_needs_no_spec_and_its_data_stays_base64():
    sample = site(data={"key": "c2VjcmV0"}, matchNamespace=["team-*"], status={"count": 1})
    patches = {change.id: change.patch for change in derive_changes(sample, ANY)}
    assert patches == {
        "value:matchNamespace": {"matchNamespace": ["kube-public"]},
        "value:data.key": {"data": {"key": "b3RoZXItYnl0ZXM="}},
        "add-item:data": {"data": {"other": "b3RoZXItYnl0ZXM="}},
        "add-item:matchNamespace": {"matchNamespace": ["team-*", "kube-public"]},
        "remove:data.key": {"data": {"key": None}},
    }


async def test_each_change_of_a_schemaless_pod_template_is_a_valid_deployment():
    specs = derive(WORKLOAD)
    container = "spec.template.spec.containers[web]"
    assert specs.keys() >= {
        "value:spec.template.metadata.labels.tier",
        "add-item:spec.template.spec.containers",
        "add:spec.template.spec.tolerations",
        "remove:spec.template.spec.nodeSelector",
        f"value:{container}.resources.requests.cpu",
        f"value:{container}.resources.limits.memory",
        f"value:{container}.env[MODE].value",
        f"remove-item:{container}.env",
    }
    async with LocalBackend() as cluster:
        for spec in specs.values():
            deployment = {"metadata": {"name": "web"}, "spec": spec}
            await cluster.client().create("apps/v1/deployments", deployment, "default", dry_run=True)


def test_the_specs_that_cannot_work_are_valid_but_their_pods_never_run(kube):
    reasons = []
    for number, change in enumerate(derive_broken(site(spec=WORKLOAD), struct(spec=ANY))):
        spec = change.changed["spec"]["template"]["spec"]
        kube.create({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": f"web-{number}"}, "spec": spec})
        reason = ("ErrImagePull", "Unschedulable")[number]
        kube.wait(f"pod/web-{number}", lambda pod, reason=reason: reason in str(pod["status"]))
        reasons.append(change.field.rpartition(".")[2])
    assert reasons == ["image", "resources"]


def test_a_spec_that_cannot_work_adds_a_field_if_the_sample_has_none():
    schema = struct(
        spec=struct(image=struct(repository=STRING, tag=STRING), resources=ANY, storage=struct(resources=ANY))
    )
    assert [change.patch["spec"] for change in derive_broken(site(spec={}), schema)] == [
        {"image": {"tag": "does-not-exist"}},
        {"resources": {"requests": {"cpu": "10000"}}},
    ]


async def test_a_dry_run_shows_what_is_immutable_or_undone_by_defaults():
    rule = {"rule": "self == oldSelf", "message": "is immutable"}
    size = INTEGER | {"x-kubernetes-validations": [rule]}
    schema = struct(spec=struct("size", "image", size=size, image=STRING, cache=struct(size=INTEGER | {"default": 1})))
    schema["properties"]["spec"]["properties"]["cache"]["default"] = {}
    sample = site(spec={"size": 1, "image": "web:1", "cache": {"size": 1}})
    async with LocalBackend() as cluster:
        client = cluster.client()
        await install(client, schema)
        stored = await client.create(SITES, sample)
        results = {
            change.id: await find_rejection(client, SITES, sample, change) for change in derive_changes(sample, schema)
        }
        assert await client.get(SITES, "blog", "default") == stored
    assert "is immutable" in results.pop("value:spec.size")
    assert results == {
        "value:spec.image": None,
        "value:spec.cache.size": None,
        "remove:spec.cache": "the defaults undo it",
    }


@pytest.mark.parametrize("seeds", [range(25), pytest.param(range(25, 1000), marks=pytest.mark.slow)])
async def test_the_server_accepts_the_changes_of_generated_samples(seeds):
    accepted = 0
    async with LocalBackend() as cluster:
        client = cluster.client()
        for seed in seeds:
            choices, plural, kind = Choices(seed), f"site{seed}s", f"Site{seed}"
            schema, resource = Schemas(choices, 0.5).root(), f"example.com/v1/{plural}"
            sample = site(kind=kind, spec=Values(choices, 0).of(schema["properties"]["spec"]))
            try:
                schema = await install(client, schema, plural, kind)
                await client.create(resource, sample, dry_run=True, strict=True)
            except StatusError:
                continue  # the generators are only likely to be right
            for change in derive_checked(sample, schema):
                await client.create(resource, change.changed, dry_run=True, strict=True)
                accepted += 1
    assert accepted > 3 * len(seeds)


def derive_checked(sample: Object, schema: Object) -> list[Change]:
    """Returns the changes, after checking what holds for all samples."""
    original = deepcopy(sample)
    changes = [*derive_changes(sample, schema), *derive_broken(sample, schema)]
    assert sample == original
    assert len({change.id for change in changes}) == len(changes)
    for change in changes:
        assert change.patch
        assert without_nulls(merge_patch(sample, change.patch)) == without_nulls(change.changed)
        assert without_nulls(merge_patch(change.changed, change.undo)) == without_nulls(sample)
    return changes


def without_nulls(obj: Object) -> Object:
    """A merge patch cannot set a field to null."""
    return merge_patch(None, obj)
