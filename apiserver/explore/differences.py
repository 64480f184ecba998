"""The result types of a comparison: the differences between two states, and the fields that were not compared."""

from __future__ import annotations

import re
from collections.abc import Iterable
from enum import Enum, StrEnum, auto
from typing import Literal, NamedTuple

from apiserver.diagnosis.verdicts import name_of
from apiserver.explore.paths import Path, format_path, is_within

DifferenceKind = Literal["missing", "surplus", "field", "order", "stale pod", "recreated", "transient"]
POD, NODE, SECRET, SERVICE = ("", "Pod"), ("", "Node"), ("", "Secret"), ("", "Service")
REPLICA_SET = ("apps", "ReplicaSet")
VOLUMES = (("", "PersistentVolumeClaim"), ("", "PersistentVolume"), ("storage.k8s.io", "VolumeAttachment"))
DERIVED_KINDS = frozenset(
    [
        ("apps", "ReplicaSet"),
        ("", "Pod"),
        ("", "Endpoints"),
        ("discovery.k8s.io", "EndpointSlice"),
        ("networking.k8s.io", "IPAddress"),
    ]
)
"""The groups and kinds that Kubernetes derives from other objects.

Their differences are often just consequences: a wrong Deployment also has wrong ReplicaSets and pods.
"""


class ObjectName(NamedTuple):
    """The kind, namespace, name and API group that identify an object.

    Attributes:
        kind: The kind, such as "Deployment".
        namespace: The namespace; "" for a cluster-scoped object.
        name: The name. In a stable name, `*` stands for a part that differs from run to run.
        group: The API group; "" for the core group.
    """

    kind: str
    namespace: str
    name: str
    group: str = ""

    @property
    def group_kind(self) -> tuple[str, str]:
        """The API group and the kind."""
        return self.group, self.kind

    def describe(self, *, with_group: bool) -> str:
        """Returns a name such as "deployment/web -n shop", or with the group "deployment.apps/web -n shop"."""
        kind = f"{self.kind}.{self.group}" if with_group and self.group else self.kind
        return name_of({"metadata": {"name": self.name, "namespace": self.namespace or "default"}}, kind)

    def __str__(self) -> str:
        """Returns the name without the group."""
        return self.describe(with_group=False)


class DifferenceContent(Enum):
    """What the differing values of a field look like."""

    OTHER = auto()
    HASH = auto()
    TIME = auto()
    """Both values contain a time that is close to their runs."""
    SENTENCE = auto()
    LARGER_NUMERAL = auto()
    """Both values are strings of digits, and the value of the run is the larger number."""


class Difference(NamedTuple):
    """One way in which a state differs from those of the references.

    Attributes:
        kind: "missing" or "surplus" for an object, "field" or "order" for a part of one, and "stale pod" for a pod that
            runs with an earlier version of a ConfigMap or Secret. "recreated" is an object that was deleted and made
            again, and "transient" a surplus object that is gone again.
        name: The stable name of the object.
        path: The field, such as "spec.containers[main].image"; "" for the whole object.
        text: A sentence. It has no value of a Secret, and of a long value only the part that differs.
        resource: The plural of the object's resource.
        is_excess: Whether the field only has more than in the references: it is additional, or a larger whole number.
        is_number: Whether such an excess is a whole number.
        field: The segments of `path`.
        content: What the values look like.
        extra_creates: For "recreated" and "transient", how many more creates the run has than the references.
    """

    kind: DifferenceKind
    name: ObjectName
    path: str
    text: str
    resource: str = ""
    is_excess: bool = False
    is_number: bool = False
    field: Path = ()
    content: DifferenceContent = DifferenceContent.OTHER
    extra_creates: int = 0

    @property
    def key(self) -> tuple[DifferenceKind, ObjectName, str]:
        """The kind, the object and the path, by which the same difference is recognized in another run.

        The key has no values, because those may vary between runs.
        """
        return self.kind, self.name, self.path

    @property
    def mask(self) -> str:
        """The argument of `--mask` that silences this difference."""
        # A wildcard stands for a placeholder such as `<secret>`, and for the characters that a mask cannot have.
        name = re.sub(r"[\s:/]", "*", self.name.name)
        mask = f"{self.name.kind.lower()}/{name}"
        if not self.field or self.kind == "stale pod":
            return mask
        path = ""
        for segment in self.field:
            part = format_path((segment,))
            if segment.label not in self.path:  # the name of a field equals the value of a Secret
                path += "*"
            elif part == segment.label:
                path += "." + re.sub(r"<[^>]*>|[^\w-]", "*", part)
            else:
                path += "[" + re.sub(r"<[^>]*>|[\]\s]", "*", segment.label) + "]"
        return f"{mask}:{path.removeprefix('.')}"

    @property
    def is_derived(self) -> bool:
        """Whether the object is of a kind, such as Pod, whose differences are often just consequences of others."""
        return self.name.group_kind in DERIVED_KINDS

    def __str__(self) -> str:
        """Returns the sentence."""
        return self.text


class NotCompared(NamedTuple):
    """An object or a field that may differ from the references, wholly or in part, without an alarm.

    Attributes:
        name: The stable name of the object.
        path: The field; "" for the whole object.
        reason: What is left out and why, as a short fixed phrase.
    """

    name: ObjectName
    path: str
    reason: str

    @property
    def is_routine(self) -> bool:
        """Whether a tolerance or a mask is the reason, and not a disagreement of the references."""
        return not isinstance(self.reason, Disagreement)

    def __str__(self) -> str:
        """Returns a line such as "secret/login: data.password: the value differs between the references"."""
        return ": ".join(filter(None, (str(self.name), self.path, self.reason)))


class Disagreement(StrEnum):
    """How the references differ from each other."""

    VALUE = "the value differs between the references"
    PART = "a part of the value differs between the references"
    ORDER = "the order differs between the references"
    KEYS = "the keys differ between the references"
    PRESENCE = "only some references have it"
    COUNT = "the number differs between the references"
    WRITES = "the number of creates and deletes differs between the references"


def overlaps(difference: Difference, others: Iterable[Difference]) -> bool:
    """Returns whether one of `others` is in the same field as `difference`, or in a field above or below that field."""
    for other in others:
        if other.name != difference.name:
            continue
        if is_within(other.field, difference.field) or is_within(difference.field, other.field):
            return True
    return False
