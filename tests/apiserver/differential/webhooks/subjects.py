"""The resources whose writes are reviewed: a valid object of each, and edits for its fields and subresources."""

from __future__ import annotations

from typing import NamedTuple

from apiserver.client import Object

GROUP = "hooks.example.com"
WEBHOOK_URL, CA_BUNDLE = "$URL", "$CA"
"""Placeholders for the address and the certificate authority of the webhook server."""


class Subject(NamedTuple):
    """A resource.

    Attributes:
        plural: The name of the resource.
        kind: The kind of its objects.
        contents: The fields of a valid object besides its metadata, for each apiVersion.
        edits: JSON merge patches by subresource. Those under "" are for the object itself, and the last is invalid.
        actions: The subresources that are not updated with the object as their body.
        is_namespaced: Whether the objects have a namespace.
    """

    plural: str
    kind: str
    contents: dict[str, Object]
    edits: dict[str, list[Object]]
    actions: tuple[str, ...] = ()
    is_namespaced: bool = True


def _spec(**fields: object) -> Object:
    return {"spec": fields}


def _status(**fields: object) -> Object:
    return {"status": fields}


_CONTAINER = {"name": "c", "image": "i"}
_LIMITED = {**_CONTAINER, "resources": {"requests": {"cpu": "1"}}}
_APP = {"app": "a"}
_TEMPLATE = {"metadata": {"labels": _APP}, "spec": {"containers": [_CONTAINER]}}
_WORKLOAD = _spec(selector={"matchLabels": _APP}, template=_TEMPLATE)
_SCALED = {"": [_spec(replicas=3), _spec(minReadySeconds=5), _spec(replicas=-1)], "status": [_status(replicas=2)]}
_AUTOSCALER = _spec(scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}, maxReplicas=5)
_CPU = {"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}}
_CUSTOM_EDITS = {
    "": [_spec(replicas=3), _spec(size=None), _spec(unknown=1), _spec(size="large")],
    "status": [_status(replicas=2), _status(replicas="two")],
}
_CUSTOM = {f"{GROUP}/v1": _spec(replicas=1), f"{GROUP}/v2": _spec(replicas=2, size=5)}
_EVENT = {
    "eventTime": "2024-01-01T00:00:00.000000Z", "action": "Do", "reason": "Why", "type": "Normal", "reportingInstance": "i",
}  # fmt: skip
_REGARDING = {"kind": "Pod", "name": "p", "namespace": "$NAMESPACE"}
_SIGNING_REQUEST = (
    "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QmRUQXFNQVVHQXl0bGNB"
    "TWhBRjN0UERzUHhRUExOTDVFQ2t1eApzemdNMDJDcGxEcXIrd04zbGJnU0QwWFZvQUF3QlFZREsyVndBMEVBakQzckQ0OGJMak5GODk0"
    "VnR3UlZlYi9XCnN2MXF5SmRkK2N2cS96YTVoUDdTVHUxWUNQNjJQdENEbUdrUGQ2eFRWcFhjK29uSnplczluby9HT2NBSkR3PT0KLS0t"
    "LS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg=="
)

POD = Subject(
    "pods", "Pod", {"v1": _spec(containers=[_LIMITED])},
    {
        "": [_spec(activeDeadlineSeconds=60), _spec(tolerations=[{"operator": "Exists"}]), _spec(hostname="-")],
        "status": [
            _status(phase="Running", conditions=[{"type": "Ready", "status": "True"}]), _status(phase="Running"),
            _status(phase="Succeeded"),
        ],
        "ephemeralcontainers": [_spec(ephemeralContainers=[{"name": "debug", "image": "i"}])],
        "resize": [_spec(containers=[{**_CONTAINER, "resources": {"requests": {"cpu": "2"}}}])],
    },
    ("eviction", "eviction", "binding", "binding", "bindings", "exec", "attach", "portforward", "proxy"),
)  # fmt: skip
SUBJECTS = (
    POD,
    Subject(
        "configmaps", "ConfigMap", {"v1": {"data": {"a": "b"}}},
        {"": [{"data": {"c": "d"}}, {"data": None}, {"data": {"not valid": ""}}]},
    ),
    Subject("deployments", "Deployment", {"apps/v1": _WORKLOAD}, _SCALED, ("scale",)),
    Subject("statefulsets", "StatefulSet", {"apps/v1": _WORKLOAD}, _SCALED, ("scale",)),
    Subject("replicationcontrollers", "ReplicationController", {"v1": _spec(template=_TEMPLATE)}, _SCALED, ("scale",)),
    Subject(
        "jobs", "Job", {"batch/v1": _spec(template={"spec": {"containers": [_CONTAINER], "restartPolicy": "Never"}})},
        {"": [_spec(parallelism=2), _spec(suspend=True), _spec(parallelism=-1)], "status": [_status(active=1)]},
    ),
    Subject(
        "services", "Service", {"v1": _spec(ports=[{"port": 80}], selector=_APP)},
        {"": [_spec(selector={"b": "c"}), _spec(ports=[{"port": 81}]), _spec(sessionAffinity="x")]},
        ("proxy",),
    ),
    Subject(
        "serviceaccounts", "ServiceAccount", {"v1": {}},
        {"": [{"automountServiceAccountToken": False}, {"metadata": {"labels": {"a": "not valid"}}}]},
        ("token",),
    ),
    Subject(
        "leases", "Lease", {"coordination.k8s.io/v1": _spec(holderIdentity="a")},
        {"": [_spec(holderIdentity="b"), _spec(leaseDurationSeconds=-1)]},
    ),
    Subject(
        "horizontalpodautoscalers", "HorizontalPodAutoscaler",
        {
            "autoscaling/v1": _spec(**_AUTOSCALER["spec"], targetCPUUtilizationPercentage=70),
            "autoscaling/v2": _spec(**_AUTOSCALER["spec"], metrics=[_CPU]),
        },
        {"": [_spec(maxReplicas=7), _spec(maxReplicas=0)], "status": [_status(currentReplicas=1, desiredReplicas=2)]},
    ),
    Subject(
        "events", "Event",
        {
            "v1": {**_EVENT, "reportingComponent": "example.com/c", "involvedObject": _REGARDING},
            "events.k8s.io/v1": {**_EVENT, "reportingController": "example.com/c", "regarding": _REGARDING},
        },
        {"": [{"series": {"count": 2, "lastObservedTime": _EVENT["eventTime"]}}, {"action": None}]},
    ),
    Subject("widgets", "Widget", _CUSTOM, _CUSTOM_EDITS, ("scale",)),
    Subject("gadgets", "Gadget", _CUSTOM, _CUSTOM_EDITS, ("scale",)),
    Subject(
        "namespaces", "Namespace", {"v1": {}},
        {
            "": [_spec(finalizers=["example.com/f"]), {"metadata": {"labels": {"a": "not valid"}}}],
            "status": [_status(conditions=[{"type": "A", "status": "True"}])],
            "finalize": [_spec(finalizers=None)],
        },
        is_namespaced=False,
    ),
    Subject(
        "nodes", "Node", {"v1": {}},
        {"": [_spec(unschedulable=True), _spec(podCIDR="x")], "status": [_status(capacity={"cpu": "1"})]},
        is_namespaced=False,
    ),
    Subject(
        "clusterroles", "ClusterRole", {"rbac.authorization.k8s.io/v1": {}},
        {"": [{"rules": [{"verbs": ["get"], "nonResourceURLs": ["/a"]}]}, {"rules": [{"verbs": ["get"]}]}]},
        is_namespaced=False,
    ),
    Subject(
        "certificatesigningrequests", "CertificateSigningRequest",
        {"certificates.k8s.io/v1": _spec(request=_SIGNING_REQUEST, signerName="example.com/s", usages=["client auth"])},
        {
            "": [_spec(username="other"), _spec(signerName="")],
            "approval": [_status(conditions=[{"type": "Approved", "status": "True"}])],
        },
        is_namespaced=False,
    ),
)  # fmt: skip

UNSTORED = {
    "/apis/authentication.k8s.io/v1/tokenreviews": _spec(token="t"),
    "/apis/authentication.k8s.io/v1/selfsubjectreviews": {},
    "/apis/authorization.k8s.io/v1/subjectaccessreviews": _spec(user="u", resourceAttributes={"verb": "get"}),
    "/apis/authorization.k8s.io/v1/selfsubjectrulesreviews": _spec(namespace="default"),
}
"""The bodies of resources that are never stored, by their path."""


def crds() -> list[Object]:
    """Returns the CRDs of widgets and gadgets. Only gadgets have a conversion webhook."""
    integer = {"type": "integer"}
    spec = {"type": "object", "properties": {"replicas": integer, "size": {**integer, "default": 1}}}
    status = {"type": "object", "properties": {"replicas": integer}}
    version = {
        "served": True,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec, "status": status}}},
        "subresources": {
            "status": {},
            "scale": {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"},
        },
    }
    client = {"url": f"{WEBHOOK_URL}/convert", "caBundle": CA_BUNDLE}
    webhook = {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}}
    return [
        {
            "metadata": {"name": f"{plural}.{GROUP}"},
            "spec": {
                "group": GROUP,
                "scope": "Namespaced",
                "names": {"plural": plural, "kind": plural[:-1].title()},
                "versions": [{**version, "name": name, "storage": name == "v1"} for name in ("v1", "v2")],
                "conversion": conversion,
            },
        }
        for plural, conversion in (("widgets", {"strategy": "None"}), ("gadgets", webhook))
    ]
