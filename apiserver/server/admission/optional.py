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
from apiserver.objects import api
from apiserver.objects.kinds.resource_lists import is_extended_name
from apiserver.objects.meta import deep_copy
from apiserver.server.admission.chain import CREATE, DELETE, PODS, UPDATE, Attributes, Plugin, PluginStep, reject

HOSTNAME = "kubernetes.io/hostname"


def _containers_of(pod: api.Pod) -> Iterator[tuple[str, api.Container | api.EphemeralContainer]]:
    """Yields the field path of each container, and the container."""
    spec = pod["spec"]
    for index, container in enumerate(spec.get("initContainers") or ()):
        yield f"spec.initContainers[{index}]", container
    for index, container in enumerate(spec.get("containers") or ()):
        yield f"spec.containers[{index}]", container
    for index, ephemeral in enumerate(spec.get("ephemeralContainers") or ()):
        yield f"spec.ephemeralContainers[{index}]", ephemeral


def _image_volumes_of(pod: api.Pod) -> Iterator[tuple[str, api.ImageVolumeSource]]:
    """Yields the field path of the source of each image volume, and the source."""
    for index, volume in enumerate(pod["spec"].get("volumes") or ()):
        if volume.get("image") is not None:
            yield f"spec.volumes[{index}].image", volume["image"]


def _is_update_without_new_image(attributes: Attributes[api.Pod]) -> bool:
    if attributes.old is None:
        return False
    old_images = {container.get("image") for _, container in _containers_of(attributes.old)}
    return all(container.get("image") in old_images for _, container in _containers_of(attributes.obj))


async def _set_pull_policies(attributes: Attributes[api.Pod]) -> None:
    if attributes.old is not None:  # an update may share its spec with the stored pod
        attributes.obj["spec"] = deep_copy(attributes.obj["spec"])
    if _is_update_without_new_image(attributes):
        return
    for _, container in _containers_of(attributes.obj):
        container["imagePullPolicy"] = "Always"
    for _, source in _image_volumes_of(attributes.obj):
        source["pullPolicy"] = "Always"


async def _check_pull_policies(attributes: Attributes[api.Pod]) -> None:
    if _is_update_without_new_image(attributes):
        return
    for path, container in _containers_of(attributes.obj):
        _check_pull_policy(attributes, f"{path}.imagePullPolicy", container.get("imagePullPolicy"))
    for path, source in _image_volumes_of(attributes.obj):
        _check_pull_policy(attributes, f"{path}.pullPolicy", source.get("pullPolicy"))


def _check_pull_policy(attributes: Attributes, path: str, policy: str | None) -> None:
    if policy != "Always":
        raise reject(attributes, f'{path}: Unsupported value: "{policy}": supported values: "Always"')


def _external_ips(service: api.Service | None) -> set[str]:
    return set(((service or {}).get("spec") or {}).get("externalIPs") or ())


async def _check_external_ips(attributes: Attributes[api.Service]) -> None:
    if _external_ips(attributes.obj) - _external_ips(attributes.old):
        raise reject(attributes, "Use of external IPs is denied by admission control")


async def _tolerate_extended_resources(attributes: Attributes[api.Pod]) -> None:
    spec = attributes.obj["spec"]
    requested = {
        name
        for _, container in _containers_of(attributes.obj)
        for name in (container.get("resources") or {}).get("requests") or ()
        if is_extended_name(name)
    }
    tolerations = spec.get("tolerations") or []
    wanted: list[api.Toleration] = [
        {"key": name, "operator": "Exists", "effect": "NoSchedule"} for name in sorted(requested)
    ]
    if missing := [toleration for toleration in wanted if toleration not in tolerations]:
        attributes.obj["spec"] = {**spec, "tolerations": tolerations + missing}


async def _check_anti_affinity(attributes: Attributes[api.Pod]) -> None:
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
    Plugin("LimitPodHardAntiAffinityTopology", validate=(PluginStep(_check_anti_affinity, (CREATE, UPDATE), (PODS,)),)),
    Plugin(
        "AlwaysPullImages",
        mutate=(PluginStep(_set_pull_policies, (CREATE, UPDATE), (PODS,)),),
        validate=(PluginStep(_check_pull_policies, (CREATE, UPDATE), (PODS,)),),
    ),
    Plugin("ExtendedResourceToleration", mutate=(PluginStep(_tolerate_extended_resources, (CREATE, UPDATE), (PODS,)),)),
    Plugin("DenyServiceExternalIPs", validate=(PluginStep(_check_external_ips, (CREATE, UPDATE), ("services",)),)),
)
