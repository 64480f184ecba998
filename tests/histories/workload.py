"""The clients: they get, create, update, patch and delete a few ConfigMaps and Services, and record each request.

There are so few names, node ports and cluster IPs that requests collide all the time. No request is sent twice, and every
write would change its object, so that a successful write is always a change. One more client creates and deletes
Deployments, which gives the controllers dependents to create and to collect; its requests are not recorded.
"""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from collections.abc import Iterator, Sequence
from copy import deepcopy
from random import Random

from apiserver.client import ServerUnreachableError, Transport
from tests.helpers import builders
from tests.histories.history import NO_RESPONSE, Key, Object, Request, State, Verb, state_of

NAMESPACE = "default"
KEYS = (
    *(Key("configmaps", NAMESPACE, f"counter-{number}") for number in range(2)),
    *(Key("services", NAMESPACE, f"web-{number}") for number in range(4)),
)
NODE_PORTS = range(30001, 30007)
CLUSTER_IPS = tuple(f"10.96.0.{number}" for number in range(21, 27))
"""The addresses that clients ask for. Like NODE_PORTS, they are few more than the Services."""
SELECTOR = {"app": "web"}

USER_AGENT = "histories"
CLIENTS = 8
VERB_WEIGHTS = {Verb.GET: 2, Verb.CREATE: 3, Verb.UPDATE: 4, Verb.PATCH: 2, Verb.DELETE: 2}
METHODS = {Verb.GET: "GET", Verb.CREATE: "POST", Verb.UPDATE: "PUT", Verb.PATCH: "PATCH", Verb.DELETE: "DELETE"}
JITTER_S = 0.005
"""The longest wait of a client after a beat. It is about the duration of a request, so that most requests overlap."""
BACKOFF_S = 0.1
"""The wait after a failed connection. Without it, a server that is down would fill the history."""
MAX_DEPLOYMENT_BEATS = 20
"""The longest life of a Deployment, and the longest time without one."""


async def send(transport: Transport, verb: Verb, path: str, body: Object | None = None) -> tuple[int, Object]:
    """Sends a request once. Returns the status, which may be NO_RESPONSE, and the object or the Status."""
    media_type = "application/merge-patch+json" if verb is Verb.PATCH else "application/json"
    headers = [("Content-Type", media_type), ("User-Agent", USER_AGENT)]
    data = b"" if body is None else json.dumps(body).encode()
    try:
        response = await transport.request(METHODS[verb], path, headers=headers, body=data)
    except ServerUnreachableError as error:
        return NO_RESPONSE, {"message": str(error)}
    if not response.body.startswith(b"{"):
        return response.status, {"message": response.body.decode()}
    return response.status, json.loads(response.body)


class Workload:
    """The clients of a run. Each sends its requests to any of the API servers.

    All clients send at the same beats, `beat_s` apart. So their requests overlap even in a run that makes only a few.

    Attributes:
        requests: The requests that have ended.
        responses: The number of definite responses, by the number of the API server.
    """

    def __init__(self, transports: Sequence[Transport], moments: Iterator[int], random: Random, beat_s: float) -> None:
        self.requests: list[Request] = []
        self.responses: Counter[int] = Counter()
        self._transports = transports
        self._moments = moments
        self._random = random
        self._beat_s = beat_s
        self._last_seen: dict[Key, Object] = {}
        self._is_stopping = False

    async def run(self) -> None:
        """Sends requests until `stop`, and returns when all have ended."""
        async with asyncio.TaskGroup() as clients:
            clients.create_task(self._churn_deployments())
            for _ in range(CLIENTS):
                clients.create_task(self._run_client())

    def stop(self) -> None:
        self._is_stopping = True

    async def _run_client(self) -> None:
        while not self._is_stopping:
            (verb,) = self._random.choices(list(VERB_WEIGHTS), list(VERB_WEIGHTS.values()))
            key = self._random.choice(KEYS)
            if verb is Verb.UPDATE and key not in self._last_seen:
                verb = Verb.GET
            request = Request(verb, key)
            await self._send(request, self._build_body(request))
            if request.status == NO_RESPONSE:
                await asyncio.sleep(BACKOFF_S)
            until_beat_s = self._beat_s - asyncio.get_running_loop().time() % self._beat_s
            await asyncio.sleep(until_beat_s + self._random.uniform(0, JITTER_S))

    def _build_body(self, request: Request) -> Object | None:
        """Chooses what a request writes, notes that in the request, and returns the body."""
        key = request.key
        unique_note = f"note-{next(self._moments)}"
        body: Object
        match request.verb:
            case Verb.GET:
                return None
            case Verb.DELETE:
                return self._build_delete_options(request)
            case Verb.CREATE:
                request.counter, request.note = "0", unique_note
                if key.resource == "services":
                    body = builders.service(key.name, selector=SELECTOR)
                else:
                    body = builders.config_map(key.name)
            case Verb.UPDATE:
                # All clients start from the same version. Those that keep its note write exactly the same object.
                body = deepcopy(self._last_seen[key])
                state = state_of(body, int(body["metadata"]["resourceVersion"]))
                request.if_revision, request.if_uid = state.revision, state.uid
                request.counter = str(int(state.counter) + 1)
                request.note = self._random.choice([state.note, state.note, unique_note])
            case Verb.PATCH:
                request.note = unique_note
                body = {"metadata": {}}
        body["metadata"]["annotations"] = {"note": request.note}
        if request.counter:
            body["metadata"]["annotations"]["counter"] = request.counter
        if key.resource == "services" and request.note == unique_note:
            body.setdefault("spec", {}).update(self._choose_service_spec(request))
        return body

    def _build_delete_options(self, request: Request) -> Object:
        preconditions = {}
        if request.key in self._last_seen:
            metadata = self._last_seen[request.key]["metadata"]
            match self._random.choice(["uid", "resourceVersion", None, None]):
                case "uid":
                    request.if_uid = preconditions["uid"] = metadata["uid"]
                case "resourceVersion":
                    preconditions["resourceVersion"] = metadata["resourceVersion"]
                    request.if_revision = int(metadata["resourceVersion"])
        return {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions}

    def _choose_service_spec(self, request: Request) -> Object:
        """Chooses a type, and whether to ask for a node port and a cluster IP. A change of the type releases them."""
        service_type = self._random.choice(["NodePort", "NodePort", "NodePort", "ClusterIP", "ExternalName"])
        spec: Object = {"type": service_type, "ports": [{"port": 80}], "externalName": None}
        if service_type == "ExternalName":
            spec["externalName"] = "example.test"
            return spec
        if service_type == "NodePort" and self._random.random() < 0.5:
            request.node_port = spec["ports"][0]["nodePort"] = self._random.choice(NODE_PORTS)
        if request.verb is Verb.CREATE and self._random.random() < 0.5:
            request.cluster_ip = spec["clusterIP"] = self._random.choice(CLUSTER_IPS)
        return spec

    async def _send(self, request: Request, body: Object | None) -> None:
        key = request.key
        path = f"/api/v1/namespaces/{key.namespace}/{key.resource}"
        if request.verb is not Verb.CREATE:
            path += f"/{key.name}"
        server = self._random.randrange(len(self._transports))
        request.started = next(self._moments)
        request.status, response = await send(self._transports[server], request.verb, path, body)
        request.ended = next(self._moments)

        if not request.is_acknowledged:
            request.message = response.get("message", "")
        elif request.verb is Verb.DELETE:
            # The response is the object for a Service, and a Status for a ConfigMap.
            deleted = response["details"] if response["kind"] == "Status" else response["metadata"]
            request.result = State(deleted["uid"], revision=0)
        else:
            request.result = state_of(response, int(response["metadata"]["resourceVersion"]))
            self._last_seen[key] = response
        self.requests.append(request)
        if not request.is_unknown:
            self.responses[server] += 1

    async def _churn_deployments(self) -> None:
        path = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"
        while not self._is_stopping:
            transport = self._random.choice(self._transports)
            await send(transport, Verb.CREATE, path, builders.deployment("web", labels=SELECTOR, replicas=2))
            await asyncio.sleep(self._random.uniform(0, MAX_DEPLOYMENT_BEATS) * self._beat_s)
            await send(transport, Verb.DELETE, f"{path}/web")
            await asyncio.sleep(self._random.uniform(0, MAX_DEPLOYMENT_BEATS) * self._beat_s)
