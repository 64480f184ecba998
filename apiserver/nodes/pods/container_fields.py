"""The fields of a pod that list its containers and their statuses, as literals that a type checker can follow."""

from typing import Literal

ContainerField = Literal["initContainers", "containers", "ephemeralContainers"]
StatusField = Literal["initContainerStatuses", "containerStatuses", "ephemeralContainerStatuses"]

SPEC_FIELDS: tuple[ContainerField, ...] = ("containers", "initContainers", "ephemeralContainers")
STATUS_FIELDS: tuple[StatusField, ...] = ("containerStatuses", "initContainerStatuses", "ephemeralContainerStatuses")
STATUS_FIELD_OF = dict(zip(SPEC_FIELDS, STATUS_FIELDS, strict=True))
