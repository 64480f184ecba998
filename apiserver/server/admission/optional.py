"""Small admission plugins that are off by default. --enable-admission-plugins turns them on.

AlwaysAdmit                       does nothing
AlwaysPullImages                  sets the pull policy of a pod's images to Always
DenyServiceExternalIPs            denies new external IPs in Services
ExtendedResourceToleration        a pod that requests an extended resource tolerates the taint with its name
LimitPodHardAntiAffinityTopology  denies required anti-affinity with any topology but the node
NamespaceExists                   denies writes in a missing namespace

Upstream: plugin/pkg/admission.
"""

from __future__ import annotations

from collections.abc import Iterator

from apiserver.errors import not_found
from apiserver.objects.kinds.resource_lists import is_extended_name
from apiserver.objects.meta import Object, deep_copy
from apiserver.server.admission.chain import CREATE, DELETE, UPDATE, Attributes, Plugin, PluginStep, reject
from apiserver.server.admission.pods import PODS

HOSTNAME = "kubernetes.io/hostname"
_CONTAINER_FIELDS = ("initContainers", "containers", "ephemeralContainers")


def _containers_of(pod: Object) -> Iterator[tuple[str, Object]]:
    """Yields the field path of each container, and the container."""
    for field in _CONTAINER_FIELDS:
        for index, container in enumerate(pod["spec"].get(field) or ()):
            yield f"spec.{field}[{index}]", container


def _pull_policies(attributes: Attributes) -> Iterator[tuple[str, Object, str]]:
    """Yields (field path, parent, field) of each pull policy; none for an update without a new image."""
    containers = list(_containers_of(attributes.obj))
    if attributes.old is not None:
        old_images = {container.get("image") for _, container in _containers_of(attributes.old)}
        if all(container.get("image") in old_images for _, container in containers):
            return
    for path, container in containers:
        yield path, container, "imagePullPolicy"
    for index, volume in enumerate(attributes.obj["spec"].get("volumes") or ()):
        if volume.get("image") is not None:
            yield f"spec.volumes[{index}].image", volume["image"], "pullPolicy"


async def _set_pull_policies(attributes: Attributes) -> None:
    if attributes.old is not None:  # an update may share its spec with the stored pod
        attributes.obj["spec"] = deep_copy(attributes.obj["spec"])
    for _, parent, field in _pull_policies(attributes):
        parent[field] = "Always"


async def _check_pull_policies(attributes: Attributes) -> None:
    for path, parent, field in _pull_policies(attributes):
        if parent.get(field) != "Always":
            raise reject(
                attributes, f'{path}.{field}: Unsupported value: "{parent.get(field)}": supported values: "Always"'
            )


def _external_ips(service: Object | None) -> set[str]:
    return set(((service or {}).get("spec") or {}).get("externalIPs") or ())


async def _check_external_ips(attributes: Attributes) -> None:
    if _external_ips(attributes.obj) - _external_ips(attributes.old):
        raise reject(attributes, "Use of external IPs is denied by admission control")


async def _tolerate_extended_resources(attributes: Attributes) -> None:
    spec = attributes.obj["spec"]
    requested = {
        name
        for _, container in _containers_of(attributes.obj)
        for name in (container.get("resources") or {}).get("requests") or ()
        if is_extended_name(name)
    }
    tolerations = spec.get("tolerations") or []
    wanted = ({"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in sorted(requested))
    if missing := [toleration for toleration in wanted if toleration not in tolerations]:
        attributes.obj["spec"] = {**spec, "tolerations": tolerations + missing}


async def _check_anti_affinity(attributes: Attributes) -> None:
    anti_affinity = (attributes.obj["spec"].get("affinity") or {}).get("podAntiAffinity") or {}
    for term in anti_affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or ():
        if (key := term.get("topologyKey")) != HOSTNAME:
            field = "affinity.PodAntiAffinity.RequiredDuringScheduling"
            raise reject(attributes, f"{field} has TopologyKey {key} but only key {HOSTNAME} is allowed")


async def _check_namespace_exists(attributes: Attributes) -> None:
    if attributes.resource.namespaced and await attributes.find_namespace() is None:
        raise not_found("", "namespaces", attributes.namespace)


OPTIONAL_PLUGINS = (
    Plugin("AlwaysAdmit"),
    Plugin("NamespaceExists", validate=(PluginStep(_check_namespace_exists, (CREATE, UPDATE, DELETE)),)),
    Plugin("LimitPodHardAntiAffinityTopology", validate=(PluginStep(_check_anti_affinity, (CREATE, UPDATE), PODS),)),
    Plugin(
        "AlwaysPullImages",
        mutate=(PluginStep(_set_pull_policies, (CREATE, UPDATE), PODS),),
        validate=(PluginStep(_check_pull_policies, (CREATE, UPDATE), PODS),),
    ),
    Plugin("ExtendedResourceToleration", mutate=(PluginStep(_tolerate_extended_resources, (CREATE, UPDATE), PODS),)),
    Plugin("DenyServiceExternalIPs", validate=(PluginStep(_check_external_ips, (CREATE, UPDATE), ("services",)),)),
)
