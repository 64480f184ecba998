"""Admission plugins that deny in-place pod resizes which the node cannot perform.

NodeDeclaredFeatureValidator denies a resize if the kubelet is too old to support it. PodResizeValidator denies a resize
if the pod alone would exceed the node's allocatable resources.

Upstream: plugin/pkg/admission/nodedeclaredfeatures and podresize.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.semantics.node_features import features_to_resize, missing_features
from apiserver.objects.semantics.resources import POD_RESOURCES, parse_resource_list, pod_requests
from apiserver.server.admission.chain import NODES, UPDATE, Attributes, Plugin, PluginStep, reject

_OS = "kubernetes.io/os"


async def _check_features(attributes: Attributes[api.Pod]) -> None:
    spec, old = attributes.obj["spec"], (attributes.old or {}).get("spec") or {}
    needed = features_to_resize(old, spec) if spec.get("nodeName") else []
    if not needed:
        return
    missing = missing_features(await _find_node(attributes), needed)
    if missing:
        message = (
            f'pod update requires features {", ".join(missing)} which are not available on node "{spec["nodeName"]}"'
        )
        raise reject(attributes, message)


async def _find_node(attributes: Attributes[api.Pod]) -> api.Node:
    name = attributes.obj["spec"]["nodeName"]
    node = await attributes.objects.find_cached(NODES, "", name)
    if node is None:
        raise reject(attributes, f'node "{name}" not found')
    return node


async def _check_allocatable(attributes: Attributes[api.Pod]) -> None:
    spec, old = attributes.obj["spec"], attributes.old or {}
    name = spec.get("nodeName")
    if not name or spec == old.get("spec"):
        return
    node = await _find_node(attributes)
    os = (node["metadata"].get("labels") or {}).get(_OS, "linux")
    if os != "linux":
        message = f'pod resize is only supported on linux nodes, node "{name}" is "{os}"'
        raise reject(attributes, message, [Cause("UnsupportedPlatform", "", "")])
    allocatable, requested = parse_resource_list((node.get("status") or {}).get("allocatable")), pod_requests(spec)
    missing = [
        f"{resource}, requested: {requested[resource]}, allocatable: {allocatable.get(resource, 0)}"
        for resource in POD_RESOURCES
        if requested.get(resource, 0) > allocatable.get(resource, 0)
    ]
    if missing:
        message = f"node didn't have enough allocatable resources: {'; '.join(missing)}"
        raise reject(attributes, message, [Cause("NodeCapacity", "", "")])


NODE_FEATURES = Plugin(
    "NodeDeclaredFeatureValidator",
    validate=(PluginStep(_check_features, (UPDATE,), ("pods/resize",), gate="NodeDeclaredFeatures"),),
)
POD_RESIZE = Plugin(
    "PodResizeValidator",
    validate=(PluginStep(_check_allocatable, (UPDATE,), ("pods/resize",)),),
)
