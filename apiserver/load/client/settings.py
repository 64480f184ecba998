"""The settings of a client's load test."""

from __future__ import annotations

import math
import os
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, NamedTuple

from apiserver.client import Manifests
from apiserver.controllers import choose_controllers
from apiserver.features import DEFAULT_VERSION, find_features
from kvcluster.bench import Incident, PlanError
from kvcluster.support.encoding.document_files import read_only_document
from kvcluster.support.encoding.documents import DocumentError

MAX_OBJECTS = 1_000_000
"""The names of the copies have six digits. Kubernetes itself is designed for at most 150,000 pods."""


ACTIONS: dict[str, Literal["drop", "relist", "restart"]] = {"drop": "drop", "expire": "relist", "restart": "restart"}
"""The action of the `Incident` for each name in `ClientLoad.incidents`."""
_METRICS_URL = re.compile(r"http://(127\.0\.0\.1|localhost):(\d{1,5}|\{port\})(/[!-~]*)?")


class FieldChange(NamedTuple):
    """A field of the objects, and the values that it takes in turn. A number in `path` is the index of a list."""

    path: tuple[str | int, ...]
    values: list[Any]


class ReactionCondition(NamedTuple):
    """What a write must have to be a reaction: a status condition of this `type`, or else a field at this `path`.

    Attributes:
        value: The status of that condition, or the value of that field. With None, the field may have any value.
    """

    type: str = ""
    path: tuple[str, ...] = ()
    value: str | None = None


@dataclass(frozen=True, kw_only=True)
class ClientLoad:
    """The settings of a client's load test, for `run_client_load` and `sweep_client_load`.

    Attributes:
        command: The client: an executable and its arguments, as for `kube.run_operator`.
        sample: The manifest of one object, of any kind: a file, a YAML string or an object.
        setup: Manifests that are applied first: CRDs, or the whole installation of an operator.
        objects: The number of copies of the sample.
        rate: The changes per second. The objects are changed in turn.
        duration_s: For how many seconds objects are changed; in a sweep, in each step.
        change: A field and the values that it takes in turn, such as "spec.replicas=1,2". By default, a change only
            raises the number in an annotation, and the generation of a custom resource.
        churn: The share of the changes, from 0 to 1, that create a new object or delete one. The two alternate.
        incidents: What happens to the client: "drop" or "expire" end its watches, and "restart" kills it and starts it
            again. Each may have its time in seconds, as in "expire@2.5". The default time is the middle of the run.
        reaction: What a write must have to be a reaction to a change: a field such as "status.lastSync", a field with
            its value such as "status.phase=Done", or a status condition such as "condition=Ready". By default, the
            write must have the change's observedGeneration, or the changed value.
        metrics_url: Where the client publishes its `workqueue_*` metrics, such as "http://127.0.0.1:8080/metrics".
            "{port}" stands for the first "{port}" of the command.
        timeout_s: The longest wait for the client to watch, to become idle, and to catch up. The wait for a client
            that does nothing ends after a quarter of this time.
        env: Additional environment variables of the client. In their values, `{kubeconfig}` becomes the path of a kubeconfig.
        log: A file to which the client's output is written in the end, without the values of Secrets.
        deployment: The Deployment whose pod the client replaces, as for `kube.run_operator`.
        controllers: The built-in controllers to run, such as ["*"]. By default, none runs.
        nodes: The number of simulated nodes. The scheduler runs only if there are nodes.
        version: The Kubernetes version to serve.

    Raises:
        PlanError: A setting is invalid.

    Example:

        load = ClientLoad(command=["./controller"], sample="pod.yaml", objects=5000, rate=200, incidents=["expire"])
    """

    command: Sequence[str | os.PathLike[str]]
    sample: Manifests
    setup: Manifests = ()
    objects: int = 1000
    rate: float = 100.0
    duration_s: float = 10.0
    change: str = ""
    churn: float = 0.0
    incidents: Sequence[str] = ()
    reaction: str = ""
    metrics_url: str = ""
    timeout_s: float = 120.0
    env: Mapping[str, str] = field(default_factory=dict, repr=False)
    log: str | os.PathLike[str] | None = None
    deployment: str | None = None
    controllers: Sequence[str] = ()
    nodes: int = 0
    version: str | None = None

    def __post_init__(self) -> None:
        if isinstance(self.command, str) or not self.command:
            raise PlanError('the command must be an executable and its arguments, such as ["python", "main.py"]')
        if not 1 <= self.objects <= MAX_OBJECTS:
            raise PlanError(f"the number of objects must be from 1 to {MAX_OBJECTS:,}, not {self.objects}")
        for name, value in (("rate", self.rate), ("duration", self.duration_s), ("timeout", self.timeout_s)):
            if not 0 < value < math.inf:
                raise PlanError(f"the {name} must be above 0, not {value:g}")
        for name in ("incidents", "controllers"):
            if isinstance(getattr(self, name), str):
                raise PlanError(f"{name} must be a list, such as [{getattr(self, name)!r}]")
        try:
            choose_controllers(self.controllers)
            find_features(self.version or DEFAULT_VERSION)
        except ValueError as error:
            raise PlanError(str(error)) from None
        if not 0 <= self.churn <= 1:
            raise PlanError(f"the churn must be a share from 0 to 1, not {self.churn:g}")
        if self.metrics_url and not _METRICS_URL.fullmatch(self.metrics_url):
            raise PlanError(
                f"the URL of the metrics must be like http://127.0.0.1:8080/metrics, not {self.metrics_url!r}"
            )
        parse_reaction(self)
        parse_incidents(self)
        parse_change(self)


def parse_incidents(load: ClientLoad) -> list[Incident]:
    """Returns the incidents, the earliest first."""
    incidents = []
    for text in load.incidents:
        name, has_time, time = text.partition("@")
        try:
            at_s = float(time.removesuffix("s")) if has_time else load.duration_s / 2
            incident = Incident(at=at_s, action=ACTIONS[name])
        except KeyError, ValueError:
            message = f"the incident {text!r} must be drop, expire or restart, or have a time, as in expire@5"
            raise PlanError(message) from None
        if not 0 <= at_s < load.duration_s:
            raise PlanError(f"the incident {text!r} is outside the run, which takes {load.duration_s:g} s")
        incidents.append(incident)
    return sorted(incidents, key=lambda incident: incident.at)


def parse_reaction(load: ClientLoad) -> ReactionCondition | None:
    """Returns the condition that the user has named for a reaction, or None."""
    if not load.reaction:
        return None
    name, has_value, value = load.reaction.partition("=")
    if name == "condition":  # as in `kubectl wait --for`
        condition_type, _, status = value.partition("=")
        if condition_type:
            return ReactionCondition(type=condition_type, value=status.capitalize() or "True")
    elif all(name.split(".")):
        path = tuple(step for step in name.split(".") if not step.isdecimal())
        return ReactionCondition(path=path, value=value if has_value else None)
    raise PlanError(
        f"the reaction {load.reaction!r} must be like status.lastSync, status.phase=Done or condition=Ready"
    )


def parse_change(load: ClientLoad) -> FieldChange | None:
    """Returns the field that a change sets, or None if a change only sets the annotation."""
    if not load.change:
        return None
    path, _, listed = load.change.partition("=")
    try:
        values = read_only_document(f"[{listed}]".encode(errors="surrogateescape")).value
    except DocumentError:
        values = []
    names = path.split(".")
    has_repeats = any(values.count(value) > 1 for value in values)
    if len(values) < 2 or has_repeats or not all(names):
        raise PlanError(f"the change {load.change!r} must be a field and different values, as in spec.replicas=1,2")
    return FieldChange(tuple(int(name) if name.isdecimal() else name for name in names), values)
