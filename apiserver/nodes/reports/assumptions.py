"""The record of what nodes have assumed about containers: simulated nodes cannot run them, and real nodes are not machines.

A node adds an assumption at the moment when it acts on it, so the record outlives the pod. Tests and commands read the
record from the cluster, or from `GET /kvcluster/assumptions`; apiserver/diagnosis/assumptions.py formats it.

The record has only text from the pod's spec, as it is written there. It never has an expanded command, because a
variable may hold the value of a Secret.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, NamedTuple

from apiserver.client import controller_of
from apiserver.objects import api

MAX_ASSUMPTIONS = 1_000
"""The assumptions that a record keeps, in less than 1 MB. Further ones are only counted."""
MAX_COMMAND_CHARACTERS = 300
"""A longer command is truncated. This is about three lines of a terminal, which is enough to recognize a script."""


class Outcome(StrEnum):
    """What a node has made of a container whose real outcome it does not know. Reports list them in this order."""

    UNKNOWN = "unknown"
    """The pod runs to completion, and the node has failed it because it may not assume a success."""
    COMPLETES = "completes"
    """The pod runs to completion, as that of a Job does, and a main container or an init container is assumed to succeed."""
    SUCCEEDS = "succeeds"
    """Any other container, such as an init container of a server, is assumed to exit with 0."""
    FAILS = "fails"
    """The script fails if its unknown programs succeed, as `./migrate; exit 1` does."""
    NEVER_EXITS = "never-exits"
    """The pod's phase waits for the exit of a script, which has run for longer than it could be interpreted."""
    RUNS_TRAP = "runs-trap"
    """The script's trap for SIGTERM has decided when and how the container exits, but the script has unknown programs."""
    KEEPS_RUNNING = "keeps-running"
    """The container is assumed to be a server."""
    NEEDS_NO_MACHINE = "needs-no-machine"
    """A real node runs the container, although it asks for something that only a machine has, such as the node's /proc."""


class Assumption(NamedTuple):
    """One assumption about a container. The replicas of a workload share it.

    Attributes:
        namespace: The namespace of the pod.
        workload: The kind and name of the pod's controller, such as "Job/migrate"; without one, "Pod/NAME".
        container: The name of the container.
        image: Its image.
        command: Its command and args as the spec has them, in one line; "" if it runs the entrypoint of its image.
        outcome: What was assumed.
        detail: For NEEDS_NO_MACHINE, what the container does not get, as a clause.
    """

    namespace: str
    workload: str
    container: str
    image: str
    command: str
    outcome: Outcome
    detail: str = ""

    @property
    def is_plain_server(self) -> bool:
        """Whether it only says that the entrypoint of an image keeps running, which is true of most simulated pods."""
        return self.outcome is Outcome.KEEPS_RUNNING and not self.command


class Assumptions(NamedTuple):
    """The content of a record at one moment. It is never changed.

    Attributes:
        pods: The name of the first pod for which each assumption was made, oldest first.
        dropped: How often an assumption was not recorded because the record was full, by outcome.
        gap: Why assumptions may be missing that are not even counted, as a clause; "" if none are.
    """

    pods: Mapping[Assumption, str] = frozendict()
    dropped: Mapping[Outcome, int] = frozendict()
    gap: str = ""

    def since(self, earlier: Assumptions) -> Assumptions:
        """Returns what was added after the record had the content `earlier`."""
        pods = {assumption: pod for assumption, pod in self.pods.items() if assumption not in earlier.pods}
        return self._replace(pods=pods, dropped=Counter(self.dropped) - Counter(earlier.dropped))

    def merge(self, other: Assumptions) -> Assumptions:
        """Returns the content of a record that has also got the assumptions of `other`."""
        record = AssumptionRecord(self)
        for assumption, pod in other.pods.items():
            record.add(assumption, pod)
        merged = record.read()
        return merged._replace(dropped=Counter(merged.dropped) + Counter(other.dropped), gap=self.gap or other.gap)

    def only(self, *outcomes: Outcome) -> Assumptions:
        """Returns the assumptions with these outcomes."""
        pods = {assumption: pod for assumption, pod in self.pods.items() if assumption.outcome in outcomes}
        return self._replace(pods=pods, dropped={outcome: self.dropped.get(outcome, 0) for outcome in outcomes})

    def without_plain_servers(self) -> Assumptions:
        """Returns the assumptions for a reader who knows that the pods are simulated."""
        pods = {assumption: pod for assumption, pod in self.pods.items() if not assumption.is_plain_server}
        return self._replace(pods=pods)

    def to_json(self) -> dict[str, Any]:
        """Returns {"items": [{"pod": …, and the fields of Assumption}], "dropped": {OUTCOME: COUNT}, "gap": ""}."""
        items = [{"pod": pod, **assumption._asdict()} for assumption, pod in self.pods.items()]
        dropped = {outcome.value: count for outcome, count in self.dropped.items()}
        return {"items": items, "dropped": dropped, "gap": self.gap}

    @classmethod
    def from_json(cls, document: Mapping[str, Any]) -> Assumptions:
        """The inverse of `to_json`."""
        pods = {}
        for entry in document["items"]:
            fields = {name: entry[name] for name in Assumption._fields}
            fields["outcome"] = Outcome(entry["outcome"])
            pods[Assumption(**fields)] = entry["pod"]
        dropped = {Outcome(outcome): count for outcome, count in document["dropped"].items()}
        return cls(pods, dropped, document["gap"])


class AssumptionRecord:
    """Collects the assumptions of a cluster's nodes. It starts with the content `saved`, which is that of a snapshot."""

    def __init__(self, saved: Assumptions = Assumptions()) -> None:
        self._pods = dict(saved.pods)
        self._dropped = Counter(saved.dropped)

    def add(self, assumption: Assumption, pod: str) -> None:
        """Records that an assumption was made for the pod with this name, unless the record has it already."""
        if assumption in self._pods:
            return
        if len(self._pods) < MAX_ASSUMPTIONS:
            self._pods[assumption] = pod
        else:
            self._dropped[assumption.outcome] += 1

    def read(self) -> Assumptions:
        return Assumptions(dict(self._pods), dict(self._dropped))


def build_assumption(pod: api.Pod, container: api.Container, outcome: Outcome) -> Assumption:
    """Returns the assumption that a container, given by its spec, has this outcome."""
    metadata, controller = pod["metadata"], controller_of(pod)
    workload = f"Pod/{metadata['name']}" if controller is None else f"{controller['kind']}/{controller['name']}"
    image = container.get("image", "")[:MAX_COMMAND_CHARACTERS]
    return Assumption(metadata["namespace"], workload, container["name"], image, _read_command(container), outcome)


def _read_command(container: api.Container) -> str:
    written = " ".join((*(container.get("command") or ()), *(container.get("args") or ())))
    line = " ".join(written.split(maxsplit=MAX_COMMAND_CHARACTERS))  # Further words are truncated anyway.
    if len(line) > MAX_COMMAND_CHARACTERS:
        return f"{line[:MAX_COMMAND_CHARACTERS]}…"
    return line


def name_program(assumption: Assumption) -> str:
    """Returns what the container runs, for a message: "`./migrate --all`" or "the entrypoint of busybox"."""
    return f"`{assumption.command}`" if assumption.command else f"the entrypoint of {assumption.image}"
