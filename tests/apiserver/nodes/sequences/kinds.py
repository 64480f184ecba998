"""The kinds of pod whose statuses are recorded from a kubelet, and the notation for one status.

    Pending; PodReadyToStartContainers=True Initialized=False:ContainersNotInitialized …; init=running+started main=…

The images are `busybox:1`, which is any BusyBox, and `web:1`, a server on port 80 that does not exit with 0 on SIGTERM.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, NamedTuple

from tests.apiserver.nodes.statuses import Numbering, describe_events

RECORDING = Path(__file__).parent / "testdata" / "kubelet.json"
GONE = "gone"
MISSING_IMAGE = "127.0.0.1:5998/nosuch:1"
"""An image of the empty registry that scenarios/stress.sh starts."""


class Kind(NamedTuple):
    """A pod, and what is done with it.

    Attributes:
        spec: The pod's spec.
        delete_at: The pod is deleted once it rests in a state that contains this text.
        until: The sequence of a pod that never rests ends with the first state that contains this text.
    """

    spec: dict[str, Any]
    delete_at: str = ""
    until: str = ""

    def build_pod(self, name: str) -> dict[str, Any]:
        spec = {"terminationGracePeriodSeconds": 4, "automountServiceAccountToken": False, **self.spec}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}

    def to_sequence(self, states: list[str]) -> list[str]:
        """Returns the states without immediate repetitions, up to the end of this kind's sequence."""
        sequence: list[str] = []
        for state in states:
            if not sequence or state != sequence[-1]:
                sequence.append(state)
            if self.until and self.until in state:
                break
        return sequence

    def describe_run(self, changes: list[dict[str, Any]], events: list[dict[str, Any]]) -> dict[str, Any]:
        """Returns each whole status of one pod, and its events. `changes` are its watch events."""
        metadata, numbering = changes[0]["object"]["metadata"], Numbering()
        statuses: list[dict[str, Any]] = []
        for change in changes:
            status = numbering.apply(change["object"]["status"])
            if [status] != statuses[-1:]:
                statuses.append(status)
            if self.until and self.until in describe_event(change):
                break
        own_events = [event for event in events if event["involvedObject"].get("uid") == metadata["uid"]]
        text = json.dumps({"statuses": statuses, "events": describe_events(own_events)})
        return json.loads(text.replace("{name}_{namespace}({uid})".format(**metadata), "POD"))


def _task(name: str = "main", exit_code: int = 0, seconds: int = 5) -> dict[str, Any]:
    return {"name": name, "image": "busybox:1", "command": ["sh", "-c", f"sleep {seconds}; exit {exit_code}"]}


def _server(name: str = "main", **fields: Any) -> dict[str, Any]:
    return {"name": name, "image": "web:1", **fields}


def _spec(policy: str, main: dict[str, Any], *init: dict[str, Any], **fields: Any) -> dict[str, Any]:
    return {"restartPolicy": policy, "containers": [main], "initContainers": list(init), **fields}


_PROBE = {"tcpSocket": {"port": 80}, "initialDelaySeconds": 4, "periodSeconds": 1}
_SIDECAR = {**_task("sidecar", seconds=3600), "restartPolicy": "Always"}
_MISSING_VOLUME = _spec(
    "Always",
    _server(volumeMounts=[{"name": "settings", "mountPath": "/settings"}]),
    volumes=[{"name": "settings", "configMap": {"name": "absent"}}],
)

KINDS = {
    "server": Kind(_spec("Always", _server())),
    "job-succeeds": Kind(_spec("Never", _task())),
    "job-fails": Kind(_spec("Never", _task(exit_code=1))),
    "job-exits-at-once": Kind(_spec("Never", _task(seconds=0))),
    "job-with-two-containers": Kind({"restartPolicy": "Never", "containers": [_task(), _task("slow", seconds=10)]}),
    "job-with-init": Kind(_spec("Never", _task(), _task("init"))),
    "server-with-two-inits": Kind(_spec("Always", _server(), _task("init"), _task("second"))),
    "init-fails": Kind(_spec("Never", _task(), _task("init", exit_code=1))),
    "init-crash-loop": Kind(_spec("Always", _server(), _task("init", exit_code=1)), until="restarts:2"),
    "post-start-hook": Kind(_spec("Always", _server(lifecycle={"postStart": {"exec": {"command": ["sleep", "2"]}}}))),
    "server-with-sidecar": Kind(_spec("Always", _server(), _SIDECAR)),
    "job-with-sidecar": Kind(_spec("Never", _task(), _SIDECAR)),
    "readiness-probe": Kind(_spec("Always", _server(readinessProbe=_PROBE))),
    "startup-probe": Kind(_spec("Always", _server(startupProbe=_PROBE))),
    "crash-loop": Kind(_spec("Always", _task(exit_code=1)), until="restarts:2"),
    "missing-image": Kind(_spec("Always", _server(image=MISSING_IMAGE)), until="ImagePullBackOff"),
    "missing-config-map-volume": Kind(_MISSING_VOLUME),
    "missing-config-map-env": Kind(_spec("Always", _server(envFrom=[{"configMapRef": {"name": "absent"}}]))),
    "deleted-unscheduled": Kind(_spec("Always", _server(), nodeSelector={"no": "node"}), delete_at="Unschedulable"),
    "deleted-creating": Kind(_MISSING_VOLUME, delete_at="ContainerCreating"),
    "deleted-initializing": Kind(_spec("Always", _server(), _task("init", seconds=3600)), delete_at="init=running"),
    "deleted-running": Kind(_spec("Always", _server()), delete_at="main=running"),
    "deleted-with-sidecar": Kind(_spec("Always", _server(), _SIDECAR), delete_at="main=running"),
    "deleted-succeeded": Kind(_spec("Never", _task()), delete_at="Succeeded"),
    "deleted-failed": Kind(_spec("Never", _task(exit_code=1)), delete_at="Failed;"),
}


def describe_event(event: dict[str, Any]) -> str:
    """Returns the phase, the conditions and the containers' states of the pod in a watch event, in one line."""
    if event["type"] == "DELETED":
        return GONE
    pod = event["object"]
    status = pod["status"]
    phase = status["phase"]
    if "deletionTimestamp" in pod["metadata"]:
        phase += " deleting"
    conditions = [
        _add_reason(f"{condition['type']}={condition['status']}", condition)
        for condition in status.get("conditions") or ()
    ]
    containers = [*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())]
    containers += status.get("ephemeralContainerStatuses", ())
    return "; ".join([phase, " ".join(conditions), " ".join(map(_describe_container, containers))])


def _describe_container(status: dict[str, Any]) -> str:
    ((state, details),) = status["state"].items()
    words = [_add_reason(f"{status['name']}={state}", details)]
    words += [flag for flag in ("started", "ready") if status.get(flag)]
    if status["restartCount"]:
        words.append(f"restarts:{status['restartCount']}")
    return "+".join(words)


def _add_reason(text: str, details: dict[str, Any]) -> str:
    return f"{text}:{details['reason']}" if details.get("reason") else text
