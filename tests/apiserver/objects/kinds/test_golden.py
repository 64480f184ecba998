"""The hooks of all kinds, compared with recorded responses of kube-apiserver 1.36.2.

In testdata/golden_defaults.json, it created minimal objects and returned them with defaults.
In testdata/golden_rejections.json, it rejected invalid objects with errors.
"""

from __future__ import annotations

import json
from copy import deepcopy
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest

from apiserver.errors import StatusError, invalid
from apiserver.objects.kinds.builtin import catalog
from apiserver.objects.kinds.decoding import decode_body
from apiserver.objects.kinds.resource import Resource
from tests.apiserver.objects.kinds.cases import GOLDEN_DEFAULTS

DATA = Path(__file__).parent / "testdata"


REJECTIONS = json.loads((DATA / "golden_rejections.json").read_text())["interactions"]


def _params(interactions: list[Any]) -> list[Any]:
    return [pytest.param(interaction, id=interaction["name"].replace(" ", "-")) for interaction in interactions]


def _resource(path: str) -> tuple[Resource, str]:
    """Returns the resource and namespace of a collection's URL."""
    steps = urlsplit(path).path.strip("/").split("/")
    group, version, rest = ("", steps[1], steps[2:]) if steps[0] == "api" else (steps[1], steps[2], steps[3:])
    namespace = ""
    if len(rest) == 3:
        namespace, rest = rest[1], rest[2:]
    resource = catalog.find(group, version, rest[0])
    assert resource is not None
    return resource, namespace


def _admitted(resource: Resource, obj: dict[str, Any]) -> dict[str, Any]:
    """Returns the object as validation gets it: admission has already set the service account."""
    if resource.plural != "pods":
        return obj
    return {**obj, "spec": {"serviceAccountName": "default", **obj["spec"]}}


def _create(interaction: dict[str, Any], uid: str = "") -> dict[str, Any]:
    """Runs the hooks as the registry does for a new object. Most metadata that the registry sets is missing."""
    served, namespace = _resource(interaction["path"])
    resource = served.stored
    raw = interaction.get("rawBody")
    body = raw.encode() if raw is not None else json.dumps(interaction["body"]).encode()
    field_validation = parse_qs(urlsplit(interaction["path"]).query).get("fieldValidation", ["Warn"])[0]
    obj = served.to_hub(decode_body(served, body, field_validation=field_validation).obj)
    metadata = obj.setdefault("metadata", {})
    if namespace:
        metadata["namespace"] = namespace
    if uid:
        metadata["uid"] = uid
    resource.defaults(obj)
    resource.prepare_create(obj)
    causes = resource.validate(_admitted(resource, obj))
    if causes:
        raise invalid(resource.group, resource.kind, metadata.get("name", ""), causes)
    if resource.canonicalize is not None:
        resource.canonicalize(obj)
    return served.from_hub(resource.as_stored(obj))


# These functions remove what other server components have set in the recorded responses.


def _remove_service_account(pod: dict[str, Any]) -> None:
    """The admission plugin ServiceAccount sets the account and mounts its token."""
    spec = pod["spec"]
    for field in ("serviceAccount", "serviceAccountName"):
        del spec[field]
    spec["volumes"] = [volume for volume in spec["volumes"] if not volume["name"].startswith("kube-api-access-")]
    if not spec["volumes"]:
        del spec["volumes"]
    for container in (*spec["containers"], *spec.get("initContainers", ())):
        container["volumeMounts"] = [
            mount for mount in container["volumeMounts"] if not mount["name"].startswith("kube-api-access-")
        ]
        if not container["volumeMounts"]:
            del container["volumeMounts"]


def _remove_tolerations(pod: dict[str, Any]) -> None:
    """The admission plugin DefaultTolerationSeconds lets pods stay on failing nodes for five minutes."""
    spec = pod["spec"]
    spec["tolerations"] = [t for t in spec["tolerations"] if not t["key"].startswith("node.kubernetes.io/")]
    if not spec["tolerations"]:
        del spec["tolerations"]


def _remove_priority(pod: dict[str, Any]) -> None:
    """The admission plugin Priority copies priority and preemptionPolicy from the priority class."""
    del pod["spec"]["priority"], pod["spec"]["preemptionPolicy"]


def _remove_allocations(service: dict[str, Any]) -> None:
    """The registry allocates IP families, cluster IPs and node ports."""
    spec = service["spec"]
    for field in ("ipFamilies", "ipFamilyPolicy"):
        spec.pop(field, None)
    if spec.get("clusterIP", "None") != "None":
        del spec["clusterIP"], spec["clusterIPs"]
    for port in spec.get("ports", ()):
        port.pop("nodePort", None)


def _remove_taint(node: dict[str, Any]) -> None:
    """The admission plugin TaintNodesByCondition keeps pods off nodes that are not ready yet."""
    del node["spec"]["taints"]


def _remove_protection(volume: dict[str, Any]) -> None:
    """The admission plugin StorageObjectInUseProtection delays the deletion of volumes in use."""
    del volume["metadata"]["finalizers"]


def _remove_time(volume: dict[str, Any]) -> None:
    """The server sets the time of the request."""
    del volume["status"]["lastPhaseTransitionTime"]


SET_ELSEWHERE = {
    "Pod": (_remove_service_account, _remove_tolerations, _remove_priority),
    "Service": (_remove_allocations,),
    "Node": (_remove_taint,),
    "PersistentVolume": (_remove_protection, _remove_time),
    "PersistentVolumeClaim": (_remove_protection,),
}

REGISTRY_METADATA = ("uid", "creationTimestamp", "generation")


def _uid(response: dict[str, Any]) -> str:
    """Returns the uid of a job, which its labels and selector contain; "" for other kinds."""
    labels = response["metadata"].get("labels") or {}
    return str(labels.get("batch.kubernetes.io/controller-uid", ""))


@pytest.mark.parametrize("interaction", _params(GOLDEN_DEFAULTS))
def test_defaults_equal_those_of_kubernetes(interaction: dict[str, Any]):
    interaction = deepcopy(interaction)  # other tests use it, too
    expected = interaction["response"]
    if _resource(interaction["path"])[0].is_virtual:
        pytest.skip("does not apply: the kind is not stored; the tests of its handlers cover it")
    if interaction["status"] != 201:
        with pytest.raises(StatusError) as caught:
            _create(interaction)
        assert caught.value.to_status() == expected
        return
    for adjust in SET_ELSEWHERE.get(expected["kind"], ()):
        adjust(expected)
    uid = _uid(expected)
    for field in REGISTRY_METADATA:
        expected["metadata"].pop(field, None)
    if "generateName" in expected["metadata"]:
        interaction["body"]["metadata"]["name"] = expected["metadata"]["name"]
    made = _create(interaction, uid)
    made["metadata"].pop("uid", None)
    assert made == expected


@pytest.mark.parametrize("interaction", _params(REJECTIONS))
def test_errors_equal_those_of_kubernetes(interaction: dict[str, Any]):
    with pytest.raises(StatusError) as caught:
        _create(interaction)
    assert caught.value.to_status() == interaction["response"]
