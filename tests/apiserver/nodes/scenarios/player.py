"""Plays a scenario on a cluster through its HTTP API, and keeps the responses. The same code runs on both kinds of node.

What changes from run to run is replaced by a word in capitals: TIME, ID, NODE, and the CAPACITY of the node.
In a status, such values are numbered (statuses.py).
The thresholds and the usage in the message of an eviction are left out, because a simulated node has neither.
"""

from __future__ import annotations

import json
import re
import ssl
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from copy import deepcopy
from http.client import HTTPResponse
from typing import Any, NamedTuple
from urllib.parse import urlencode

import websocket

from tests.apiserver.nodes.sequences.kinds import describe_event
from tests.apiserver.nodes.statuses import Numbering, describe_events, describe_pod_event, is_from_kubelet
from tests.helpers.waiting import WAIT_S

POLL_S = 1.0
MAX_POLLS = 120
"""The longest wait is that for the third run of a container, which takes about 40 s on an idle node."""
MAX_TEXT = 400
"""Of a longer text, only the length and both ends are kept."""
CHANNELS = {1: "stdout", 2: "stderr", 3: "status"}
_VARYING = (
    (r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{9}Z", "TIME"),
    (r"\b[0-9a-f]{64}\b|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "ID"),
    (r"(?<=container logs for )\w+://\S+", "CONTAINER"),
    (r"(?<=kube-api-access-)\w{5}", "ID"),
    (r"(?<=\bp)-\d(?=_)", ""),
    (r"Threshold quantity: .*", ""),
    (r'(?<=pod "p)-\d(?=")', ""),
    (r"used: (\d+), capacity: \1\b", "used: CAPACITY, capacity: CAPACITY"),
    (r"capacity: \d{3,}", "capacity: CAPACITY"),
)


class Target(NamedTuple):
    """A cluster with one node.

    `pass_time` sleeps for some seconds, or advances the cluster's clock. `stress` injects a fault for the duration of a
    `with` block. It takes the names that stress.sh has.
    """

    url: str
    node: str
    pass_time: Callable[[float], object]
    headers: dict[str, str] = {}
    tls: ssl.SSLContext | None = None
    stress: Callable[[str], AbstractContextManager[object]] = nullcontext


class Player:
    """Acts on the pod `p` in a namespace of its own.

    A replay in real time passes `is_expected`, which gets observations by their labels. A status or a list of events is
    then read again until it is accepted, because a busy host reports it late.

    Attributes:
        observations: The response to each request, by a description such as "running: log?tailLines=1".
    """

    def __init__(
        self, target: Target, namespace: str, is_expected: Callable[[dict[str, Any]], bool] = lambda _: True
    ) -> None:
        self._is_expected = is_expected
        self.observations: dict[str, Any] = {}
        self.node = target.node
        self._target = target
        self._namespace = f"/api/v1/namespaces/{namespace}"
        self._name = "p"
        self.stress = target.stress
        self._stage = "created"
        self._numberings: dict[str, Numbering] = defaultdict(Numbering)  # by the name of the pod
        self._cluster_objects: list[str] = []
        self._send("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
        self._poll(lambda: self._send("GET", f"{self._namespace}/serviceaccounts")["items"], "the ServiceAccount")

    @property
    def _pod(self) -> str:
        return f"{self._namespace}/pods/{self._name}"

    # Actions ----------------------------------------------------------------------------------------------------------

    def create(
        self, *containers: dict[str, Any], name: str = "p", metadata: dict[str, Any] | None = None, **fields: Any
    ) -> None:
        """Creates a pod that is never restarted, unless `fields` of its spec say otherwise."""
        spec = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 8, "automountServiceAccountToken": False}
        pod = {"metadata": {"name": name, **(metadata or {})}, "spec": {**spec, "containers": containers, **fields}}
        self._send("POST", f"{self._namespace}/pods", pod)

    def add(self, resource: str, name: str, **fields: Any) -> None:
        """Creates another object: in the namespace, or in the cluster if `resource` is a path."""
        path = resource if resource.startswith("/") else f"{self._namespace}/{resource}"
        self._send("POST", path, {"metadata": {"name": name}, **fields})
        if path == resource:
            self._cluster_objects.append(f"{path}/{name}")

    def patch(self, patch: dict[str, Any], subresource: str = "") -> None:
        """Changes the pod with a strategic merge patch."""
        self._send("PATCH", f"{self._pod}{subresource}", patch)

    def delete(self, query: str = "") -> None:
        self._send("DELETE", f"{self._pod}?{query}")

    def patch_node(self, patch: dict[str, Any], subresource: str = "") -> None:
        self._send("PATCH", f"/api/v1/nodes/{self.node}{subresource}", patch)

    def read_node(self) -> dict[str, Any]:
        return self._send("GET", f"/api/v1/nodes/{self.node}")

    def pass_time(self, seconds: float) -> None:
        self._target.pass_time(seconds)

    def wait_for(self, pattern: str, stage: str = "", name: str = "p") -> None:
        """Waits until the pod's state, in the notation of sequences/kinds.py, matches. `stage` labels what is observed next."""
        self._poll(lambda: re.search(pattern, self._describe(name)), pattern)
        self._stage = stage or self._stage

    def wait_for_taints(self, count: int, stage: str) -> None:
        """Waits until the node has this number of taints."""
        self._poll(lambda: len(self.read_node()["spec"].get("taints") or ()) == count, f"{count} taints")
        self._stage = stage

    def choose(self, names: list[str], pattern: str) -> None:
        """Observes the first of these pods whose state matches, in place of `p`. Raises LookupError if none does."""
        matching = [name for name in names if re.search(pattern, self._describe(name))]
        if not matching:
            raise LookupError(f"no pod has the state {pattern}")
        self._name = matching[0]

    def clean_up(self) -> None:
        """Removes the pods, so that the next scenario has the node for itself."""
        for pod in self._send("GET", f"{self._namespace}/pods")["items"]:
            if pod["metadata"].get("finalizers"):
                self._send(
                    "PATCH", f"{self._namespace}/pods/{pod['metadata']['name']}", {"metadata": {"finalizers": None}}
                )
        self._send("DELETE", f"{self._namespace}/pods?gracePeriodSeconds=1")
        self._poll(lambda: not self._send("GET", f"{self._namespace}/pods")["items"], "the end of all pods")
        for path in self._cluster_objects:
            self._send("DELETE", path)

    # Observations -----------------------------------------------------------------------------------------------------

    def log(self, *queries: str) -> None:
        for query in queries:
            self.open_log(query)()

    def open_log(self, query: str) -> Callable[[], None]:
        """Sends a request for the log. The returned function reads the response to its end."""
        label = f"{self._stage}: log?{query}"
        response = self._open("GET", f"{self._pod}/log?{query}")

        def finish() -> None:
            with response:
                self._keep(label, _describe_response(response.status, response.read()))

        return finish

    def exec(self, *command: str, options: str = "stdout=true&stderr=true") -> None:
        self.open_exec(*command, options=options)()

    def open_exec(self, *command: str, options: str = "stdout=true&stderr=true") -> Callable[[], None]:
        """Starts a command over a WebSocket. The returned function reads all channels to their end."""
        label = f"{self._stage}: exec?{options} {' '.join(command)}"
        url = f"{self._target.url.replace('http', 'ws', 1)}{self._pod}/exec?{options}&{urlencode({'command': command}, True)}"
        try:
            socket = websocket.create_connection(
                url,
                WAIT_S,
                header=self._target.headers,
                subprotocols=["v4.channel.k8s.io"],
                sslopt={"context": self._target.tls},
            )
        except websocket.WebSocketBadStatusException as error:
            self._keep(label, _describe_response(error.status_code, error.resp_body or b""))
            return lambda: None

        def finish() -> None:
            channels: dict[str, Any] = {}
            while frame := socket.recv():
                if frame[1:]:
                    name = CHANNELS[frame[0]]
                    channels[name] = channels.get(name, "") + frame[1:].decode()
            socket.shutdown()
            if "status" in channels:
                channels["status"] = json.loads(channels["status"])
            self._keep(label, channels)

        return finish

    def status(self) -> None:
        """Observes the pod's state in one line, and its whole status."""
        before = self._numberings[self._name]

        def read() -> dict[str, Any]:
            pod = self._send("GET", self._pod)
            numbering = self._numberings[self._name] = deepcopy(before)
            return {
                "state": describe_event({"type": "MODIFIED", "object": pod}),
                "status": numbering.apply(pod["status"]),
            }

        self._keep_expected(read)

    def reason(self) -> None:
        status = self._send("GET", self._pod)["status"]
        self._keep(f"{self._stage}: reason", [status.get("reason"), status.get("message")])

    def outcome(self, name: str) -> None:
        """Observes the state, the reason and the message of another pod."""
        status = self._send("GET", f"{self._namespace}/pods/{name}")["status"]
        self._keep(f"{self._stage}: {name}", [self._describe(name), status.get("reason"), status.get("message")])

    def node_status(self) -> None:
        """Observes the conditions and the taints of the node."""
        node = self.read_node()
        conditions = ["{type}={status}:{reason}: {message}".format(**each) for each in node["status"]["conditions"]]
        self._keep(f"{self._stage}: conditions of the node", conditions)
        taints = [f"{taint['key']}:{taint['effect']}" for taint in node["spec"].get("taints") or ()]
        self._keep(f"{self._stage}: taints", taints)

    def watch_node_events(self) -> Callable[[], None]:
        """Returns a function that observes the events of the node which its kubelet has recorded or repeated since now."""

        def count_events() -> Counter[str]:
            counts: Counter[str] = Counter()
            for event in self._list_events("/api/v1/namespaces/default", self.node):
                counts[describe_pod_event(event)] += event["count"]
            return counts

        def finish() -> None:
            self.pass_time(2)
            self._keep("events of the node", sorted((count_events() - before).elements()))

        before = count_events()
        return finish

    def repetitions(self, reason: str, seconds: float) -> None:
        """Observes how often the pod has got an event, `seconds` after the first time."""

        def count() -> int:
            events = self._list_events(self._namespace, self._name)
            return sum(event["count"] for event in events if event["reason"] == reason)

        self._poll(count, reason)
        self.pass_time(seconds)
        self._keep(f"count of {reason} after {seconds} s", count())

    def events(self) -> None:
        """Observes the distinct events of the pod that its kubelet has recorded."""
        self.pass_time(2)
        self._keep_expected(lambda: {"events": describe_events(self._list_events(self._namespace, self._name))})

    # Helpers ----------------------------------------------------------------------------------------------------------

    def _list_events(self, namespace_path: str, name: str) -> list[dict[str, Any]]:
        events = self._send("GET", f"{namespace_path}/events?fieldSelector=involvedObject.name={name}")["items"]
        return list(filter(is_from_kubelet, events))

    def _keep(self, label: str, value: Any) -> None:
        assert label not in self.observations, label
        self.observations[label] = self._normalize(value)

    def _keep_expected(self, read: Callable[[], dict[str, Any]]) -> None:
        for _ in range(MAX_POLLS):
            values = {f"{self._stage}: {name}": value for name, value in read().items()}
            if self._is_expected(self._normalize(values)):
                break
            self.pass_time(POLL_S)
        for label, value in values.items():
            self._keep(label, value)

    def _normalize(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: self._normalize(item) for key, item in value.items()}
        if isinstance(value, list):
            return [self._normalize(item) for item in value]
        if not isinstance(value, str):
            return value
        for pattern, word in (*_VARYING, (rf"\b{re.escape(self.node)}\b", "NODE")):
            value = re.sub(pattern, word, value)
        if len(value) > MAX_TEXT:
            return f"{value[:40]}[{len(value)} characters in all]{value[-40:]}"
        return value

    def _describe(self, name: str) -> str:
        with self._open("GET", f"{self._namespace}/pods/{name}") as response:
            return describe_event(
                {"type": "DELETED" if response.status == 404 else "MODIFIED", "object": json.load(response)}
            )

    def _poll(self, is_done: Callable[[], object], what: str) -> None:
        for _ in range(MAX_POLLS):
            if is_done():
                return
            self.pass_time(POLL_S)
        raise TimeoutError(f"waited in vain for {what}; the pod is: {self._describe(self._name)}")

    def _send(self, method: str, path: str, body: object = None) -> dict[str, Any]:
        with self._open(method, path, body) as response:
            result = json.load(response)
        assert response.status < 300, result
        return result

    def _open(self, method: str, path: str, body: object = None) -> HTTPResponse | urllib.error.HTTPError:
        content_type = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        data = None if body is None else json.dumps(body).encode()
        headers = {**self._target.headers, "Content-Type": content_type}
        request = urllib.request.Request(self._target.url + path, data, headers, method=method)
        try:
            return urllib.request.urlopen(request, timeout=WAIT_S, context=self._target.tls)
        except urllib.error.HTTPError as error:
            return error


def _describe_response(code: int, body: bytes) -> str:
    """Returns the status code with the text, or with the reason and the message of a Status."""
    if code >= 400 and body.startswith(b"{"):
        status = json.loads(body)
        return f"{code} {status.get('reason', '')}: {status['message']}"
    return f"{code} {body.decode()}"
