"""Generates lists, watches and deletions of a collection, after a short history of writes."""

from __future__ import annotations

from tests.apiserver.differential.choices import Choices
from tests.apiserver.differential.kinds import options
from tests.apiserver.differential.kinds.api import Resource
from tests.apiserver.differential.kinds.scenarios import Send, manifest, namespace_of
from tests.apiserver.differential.kinds.session import MERGE_PATCH, Request, Response

OBJECTS = 4
"""The objects of a scenario, which uses as many numbers."""

_LABELS = [{}, {"a": "a"}, {"a": "b"}, {"a": "a", "b": "1"}, {"b": "5"}, {"a": ""}]
_LABEL_SELECTORS = [
    "a", "!a", "a=a", "a==b", "a!=a", "a=", "a in (a,b)", "a notin (a)", "a in ()", "a in (a,)", "b>1", "b<5", "a=a,b", " a = a ",
]  # fmt: skip
_ODD_LABEL_SELECTORS = ["b>x", "a in a", "a=a,", "=a", "a=b=c", "-a", "a=-", "!a=b", "a b", "in in (in)"]
_FIELDS = {
    "Pod": (
        "spec.nodeName spec.host spec.restartPolicy spec.schedulerName spec.serviceAccountName spec.hostNetwork status.phase "
        "status.podIP status.podIPs status.nominatedNodeName"
    ),
    "Event": "type reason source reportingComponent reportingController involvedObject.kind regarding.kind",
    "Service": "spec.type spec.clusterIP",
    "Secret": "type",
    "Node": "spec.unschedulable",
    "Namespace": "status.phase name",
    "Job": "status.successful",
    "ReplicaSet": "status.replicas",
    "ReplicationController": "status.replicas",
    "CertificateSigningRequest": "spec.signerName",
    "ResourceSlice": "spec.driver spec.nodeName spec.pool.name",
}
"""The fields by which a kind may be selectable, besides its name and namespace."""
_FIELD_VALUES = ["", "", "a", "0", "false", "Pod", "Pending", "Always", "None", "Opaque", "Active", "NodePort"]
_ODD_OPTIONS = {
    "limit": ["0", "-1", "x", "", "1.5", "99999999999999999999"],
    "timeoutSeconds": ["x", "1.5", "1s"],
    "timeout": ["x", "30s"],
    "resourceVersion": ["x", "-1", "", "1.5"],
    "resourceVersionMatch": ["Exact", "NotOlderThan", "x", ""],
    "continue": ["x", "e30", ""],
    "sendInitialEvents": ["true", "false", "x", ""],
    "allowWatchBookmarks": ["false", "0"],
    "includeObject": ["None", "Metadata", "Object", "x"],
    "fieldSelector": ["a", "=", *(f"metadata.name{rest}" for rest in ("", "=a,", "=a=b", "=a\\,b", " in (a)"))],
    "pretty": ["true"],
}  # fmt: skip


class CollectionScenario:
    """The requests about several objects. A label tells them from other objects, such as those that a server starts with."""

    def __init__(self, resource: Resource, choices: Choices, number: int, send: Send) -> None:
        self._resource = resource
        self._choices = choices
        self._send_all = send
        self._manifests = [manifest(choices, resource, number + at) for at in range(OBJECTS)]
        self._names = [obj["metadata"]["name"] for obj in self._manifests]
        self._label = f"s{number}"
        self._collection = resource.collection(namespace_of(resource))
        self._versions: list[str] = []

    async def play(self) -> None:
        choices = self._choices
        await self._write_history()
        if not self._versions:
            return
        everything = Request("GET", options.url(self._collection, [("labelSelector", self._label)]))
        await self._send(everything)  # after this consistent read, the watch cache is not behind
        for _ in range(12):
            await self._list()
        await self._send_all([self._watch() for _ in range(12)])
        query = self._selectors() + options.delete_options(choices) + options.some(choices, _ODD_OPTIONS, 0, 1)
        await self._send(Request("DELETE", options.url(self._collection, query), accept=options.accept(choices, 0.1)))
        await self._send(everything)

    async def _write_history(self) -> None:
        choices, requests = self._choices, []
        for obj in self._manifests:
            obj["metadata"]["labels"] = choices.choice(_LABELS) | {self._label: ""}
            requests.append(Request("POST", self._collection, obj))
        for name in choices.choices(self._names, k=3):
            labels = {"a": None, "b": None} | choices.choice(_LABELS)
            requests.append(
                Request("PATCH", f"{self._collection}/{name}", {"metadata": {"labels": labels}}, MERGE_PATCH)
            )
        requests.insert(
            choices.randint(OBJECTS, len(requests)), Request("DELETE", f"{self._collection}/{self._names[0]}")
        )
        for request in requests:
            if version := (await self._send(request)).body.get("metadata", {}).get("resourceVersion"):
                self._versions.append(version)

    async def _list(self) -> None:
        choices, path, selectors = self._choices, self._path(), self._selectors()
        query = selectors + options.some(choices, _ODD_OPTIONS, 0, choices.choice([0, 0, 1, 2]))
        if choices.chance(0.4):
            query.append(("limit", choices.choice(["1", "2", "500"])))
        if choices.chance(0.4):
            query.append(("resourceVersion", choices.choice(["0", *self._versions])))
            if choices.chance(0.6):
                query.append(("resourceVersionMatch", choices.choice(["Exact", "NotOlderThan"])))
        response = await self._send(Request("GET", options.url(path, query), accept=options.accept(choices, 0.3)))
        if token := response.body.get("metadata", {}).get("continue"):
            query = [*selectors, ("continue", token), *options.some(choices, _ODD_OPTIONS | {"limit": ["1"]}, 0, 1)]
            await self._send(Request("GET", options.url(path, query)))

    def _watch(self) -> Request:
        choices, path = self._choices, self._path()
        query = self._selectors() + options.some(choices, _ODD_OPTIONS, 0, choices.choice([0, 0, 1]))
        if choices.chance(0.7):
            query.append(("resourceVersion", choices.choice(["0", *self._versions])))
        if choices.chance(0.25):
            query += [
                ("sendInitialEvents", choices.choice(["true", "true", "false"])),
                ("resourceVersionMatch", "NotOlderThan"),
            ]
        if choices.chance(0.3):
            query.append(("allowWatchBookmarks", "true"))
        if choices.chance(0.1):
            head, _, tail = path.partition(self._resource.group_version)
            path = f"{head}{self._resource.group_version}/watch{tail}"
        else:
            query.append(("watch", choices.choice(["true", "true", "1", "x", "", "false"])))
        return Request("GET", options.url(path, [*query, ("timeoutSeconds", "1")]), accept=options.accept(choices, 0.2))

    def _path(self) -> str:
        return self._resource.collection("") if self._choices.chance(0.2) else self._collection

    def _selectors(self) -> options.Query:
        choices = self._choices
        labels = [self._label, *choices.some(_ODD_LABEL_SELECTORS if choices.chance(0.1) else _LABEL_SELECTORS, 0, 1)]
        query = [("labelSelector", ",".join(labels))]
        if choices.chance(0.35):
            kind = choices.choice(list(_FIELDS)) if choices.chance(0.15) else self._resource.kind
            field = choices.choice(["metadata.name", "metadata.namespace", *_FIELDS.get(kind, "").split()])
            values = {"metadata.name": self._names, "metadata.namespace": [namespace_of(self._resource), "", "a"]}
            query.append(
                (
                    "fieldSelector",
                    field + choices.choice(["=", "==", "!="]) + choices.choice(values.get(field, _FIELD_VALUES)),
                )
            )
        return query

    async def _send(self, request: Request) -> Response:
        return (await self._send_all([request]))[0]
