"""The fields of a pod that list its containers and their statuses, and the volumes that its containers use."""

from collections.abc import Iterable
from typing import Literal

from apiserver.objects import api

ContainerField = Literal["initContainers", "containers", "ephemeralContainers"]
StatusField = Literal["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"]

SPEC_FIELDS: tuple[ContainerField, ...] = ("containers", "initContainers", "ephemeralContainers")
STATUS_FIELDS: tuple[StatusField, ...] = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
STATUS_FIELD_OF = dict(zip(SPEC_FIELDS, STATUS_FIELDS, strict=True))


def list_containers(pod: api.Pod) -> list[api.Container]:
    """Returns the main, init and ephemeral containers."""
    return [container for field in SPEC_FIELDS for container in pod["spec"].get(field) or ()]


def name_used_volumes(containers: Iterable[api.Container]) -> set[str]:
    """Returns the names of the volumes that these containers mount, use as a device, or read variables from."""
    names: set[str] = set()
    for container in containers:
        names.update(mount["name"] for mount in container.get("volumeMounts") or ())
        names.update(device["name"] for device in container.get("volumeDevices") or ())
        for variable in container.get("env") or ():
            if reference := (variable.get("valueFrom") or {}).get("fileKeyRef"):
                names.add(reference["volumeName"])
    return names


def list_used_volumes(pod: api.Pod) -> list[api.Volume]:
    """Returns the volumes that a kubelet sets up. It skips those that no container uses, even if their source is missing."""
    names = name_used_volumes(list_containers(pod))
    return [volume for volume in pod["spec"].get("volumes") or () if volume["name"] in names]
