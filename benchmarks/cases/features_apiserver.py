"""The CPU time of the API server's less common requests, on small and on large objects."""

from __future__ import annotations

import json
import random
import time
from base64 import b64encode
from contextlib import closing
from http.client import HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from apiserver.client import load_kubeconfig
from benchmarks.case import Case, Figures, Side
from benchmarks.cases.features_access import ACCESS_TITLES, MUTATING_POLICY_FLAGS, measure_access
from benchmarks.cases.tail import (
    APPLY_PATCH,
    END_OF_WATCH_LIST,
    JSON,
    MERGE_PATCH,
    PODS_PATH,
    PROTOBUF,
    TABLE,
    TIMEOUT_S,
    authorization,
    build_pod,
    start_control_plane,
)
from benchmarks.control_planes import kubernetes_version
from benchmarks.operations import Connection, Timer, build_rows

SECRETS, RELEASE_BYTES, PODS, KEYS, WIDGETS = 200, 400_000, 500, 2000, 200
NAMESPACE = "/api/v1/namespaces/default"
YAML = "application/yaml"
METADATA = ";as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
METADATA_LIST = ";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
LISTS = {"a Table": TABLE, "metadata in JSON": JSON + METADATA_LIST, "metadata in protobuf": PROTOBUF + METADATA_LIST}
WATCH_LIST = "?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"
SECRET, CONFIG_MAP, POD = "a Secret of 400 KB", "a ConfigMap with 2,000 keys", "a pod"
WIDGET, LARGE_WIDGET = "a small custom resource", "a custom resource with 500 items and a CEL rule"
VERBS = ("create", "get", "replace", "merge-patch", "JSON-patch", "apply", "delete")
REVIEW = {"spec": {"user": "nobody", "resourceAttributes": {"verb": "get", "resource": "pods"}}}
OTHERS = {
    "a SubjectAccessReview": ("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", REVIEW),
    "a token of a ServiceAccount": ("POST", f"{NAMESPACE}/serviceaccounts/default/token", {"spec": {}}),
    "discovery of a group": ("GET", "/api/v1", None),
    "`/openapi/v3` of a group": ("GET", "/openapi/v3/apis/apps/v1", None),
    "`/readyz`": ("GET", "/readyz", None),
}
Object = dict[str, Any]


def build_crd() -> Object:
    item = {"type": "object", "properties": {"name": {"type": "string"}, "size": {"type": "integer", "default": 1}}}
    items = {"type": "array", "maxItems": 1000, "items": {**item, "required": ["name"]}}
    items |= {"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    items["x-kubernetes-validations"] = [{"rule": "self.all(item, item.size >= 0)"}]
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"items": items}}}}
    column = {"name": "First", "type": "string", "jsonPath": ".spec.items[0].name"}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    spec = {"group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"}}
    versions = [{**version, "additionalPrinterColumns": [column]}]
    return {"metadata": {"name": "widgets.example.com"}, "spec": {**spec, "versions": versions}}


class Requests:
    """Sends the requests of all rows."""

    def __init__(self, connection: Connection, timer: Timer) -> None:
        self._connection = connection
        self._send = connection.send
        self._timer = timer

    def _label(self, path: str, value: str) -> bytes:
        return self._send("PATCH", path, {"metadata": {"labels": {"round": value}}}, {"Content-Type": MERGE_PATCH})

    def verbs(self, noun: str, path: str, obj: Object, count: int, repeats: int) -> None:
        """Creates `count` objects named o0, o1 and so on. `repeats` more are created and deleted."""
        run, send = self._timer.run, self._send

        def build(number: int, verb: str) -> Object:
            return {**obj, "metadata": {"name": f"o{number}", "labels": {"verb": verb}}}

        def replace(number: int) -> bytes:
            stored[number]["metadata"]["labels"]["verb"] = "replace"
            return send("PUT", f"{path}/o{number}", stored[number])

        def json_patch(number: int) -> bytes:
            patch = [{"op": "add", "path": "/metadata/labels/verb", "value": "json-patch"}]
            return send("PATCH", f"{path}/o{number}", patch, {"Content-Type": "application/json-patch+json"})

        def apply(number: int) -> bytes:
            target = f"{path}/o{number}?fieldManager=bench&force=true"
            return send("PATCH", target, build(number, "applied"), {"Content-Type": APPLY_PATCH})

        count, repeats = self._timer.scale(count), self._timer.scale(repeats)
        for number in range(count, count + repeats):  # the first request also loads code
            send("POST", path, build(number, "create"))
        run(f"create {noun}", count, lambda number: send("POST", path, build(number, "create")), b'"uid"')
        run(f"get {noun}", repeats, lambda number: send("GET", f"{path}/o{number}"), b'"uid"')
        stored = [json.loads(send("GET", f"{path}/o{number}")) for number in range(repeats)]
        run(f"replace {noun}", repeats, replace, b'"replace"')
        run(f"merge-patch {noun}", repeats, lambda number: self._label(f"{path}/o{number}", "merged"), b'"merged"')
        run(f"JSON-patch {noun}", repeats, json_patch, b'"json-patch"')
        run(f"apply {noun}", repeats, apply, b'"applied"')
        run(f"delete {noun}", repeats, lambda number: send("DELETE", f"{path}/o{count + number}"))

    def lists(self, noun: str, path: str, formats: dict[str, str], repeats: int) -> None:
        """One object changes before each list, so that no server can repeat its last response."""
        for number, (name, accept) in enumerate(formats.items()):
            self._timer.run(
                f"list {noun} as {name}",
                repeats,
                lambda _, accept=accept: self._send("GET", path, headers={"Accept": accept, "Accept-Encoding": "gzip"}),  # type: ignore[misc]
                b"changed-%d" % number,
                lambda repeat, number=number: self._label(f"{path}/o0", f"changed-{number}-{repeat}"),  # type: ignore[misc]
            )

    def watch_metadata(self, noun: str, path: str) -> None:
        self._timer.run(
            f"watch-list {noun} as metadata in protobuf",
            5,
            lambda _: self._connection.read_until(
                "GET", path + WATCH_LIST, END_OF_WATCH_LIST, accept=PROTOBUF + METADATA
            ),
            END_OF_WATCH_LIST,
            lambda repeat: self._label(f"{path}/o0", f"watched-{repeat}"),
        )

    def secrets(self) -> None:
        path, release = f"{NAMESPACE}/secrets", b64encode(random.Random(0).randbytes(RELEASE_BYTES * 3 // 4))
        secret = {"apiVersion": "v1", "kind": "Secret", "data": {"release": b64encode(release).decode()}}
        self.verbs(SECRET, path, secret, SECRETS, 10)
        self.lists("200 large Secrets", path, LISTS, 20)
        self.watch_metadata("200 large Secrets", path)
        bodies = []

        def get(number: int) -> bytes:
            bodies.append(self._send("GET", f"{path}/o{number}", headers={"Accept": PROTOBUF}))
            return bodies[-1]

        def replace(number: int) -> bytes:
            body = bodies[number].replace(b"applied", b"changed")
            return self._send("PUT", f"{path}/o{number}", body, {"Accept": PROTOBUF, "Content-Type": PROTOBUF})

        self._timer.run(f"get {SECRET} in protobuf", 10, get, b"applied")
        self._timer.run(f"replace {SECRET} in protobuf", 10, replace, b"changed")

    def config_maps(self) -> None:
        data = {f"key-{number}": f"value {number}" for number in range(KEYS)}
        self.verbs(
            CONFIG_MAP, f"{NAMESPACE}/configmaps", {"apiVersion": "v1", "kind": "ConfigMap", "data": data}, 10, 10
        )

    def pods(self) -> None:
        self._send("POST", f"{NAMESPACE}/serviceaccounts", {"metadata": {"name": "default"}})
        pod = json.loads(build_pod("pod"))
        del pod["spec"]["nodeName"]  # so that a deletion needs no kubelet
        self.verbs(POD, PODS_PATH, {"apiVersion": "v1", "kind": "Pod", **pod}, PODS, 30)
        self.lists("500 pods", PODS_PATH, LISTS, 20)
        self.lists("500 pods", PODS_PATH, {"YAML": YAML}, 1)
        self.watch_metadata("500 pods", PODS_PATH)
        self._timer.run("delete 500 pods as a collection", 1, lambda _: self._send("DELETE", PODS_PATH), b'"o0"')

    def widgets(self) -> None:
        path = "/apis/example.com/v1/widgets"

        def build(items: int) -> Object:
            spec = {"items": [{"name": f"item-{number}", "size": number} for number in range(items)]}
            return {"apiVersion": "example.com/v1", "kind": "Widget", "spec": spec}

        self.verbs(WIDGET, path, build(2), WIDGETS, 30)
        self.lists("200 small custom resources", path, LISTS, 10)
        self._send("DELETE", path)
        self.verbs(LARGE_WIDGET, path, build(500), 20, 5)
        self.lists("20 large custom resources", path, LISTS, 10)

    def others(self) -> None:
        for title, request in OTHERS.items():
            self._send(*request)
            self._timer.run(title, 50, lambda _, request=request: self._send(*request))  # type: ignore[misc]


def measure(side: Side) -> Figures:
    with start_control_plane(side, *MUTATING_POLICY_FLAGS) as plane:
        kubeconfig = load_kubeconfig(plane.kubeconfig)
        https = HTTPSConnection(urlsplit(kubeconfig.server).netloc, timeout=TIMEOUT_S, context=kubeconfig.ssl_context)
        timer = Timer(plane.pids(), is_quick=side.is_quick)
        with closing(Connection(https, authorization(kubeconfig))) as connection:
            connection.send("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", build_crd())
            time.sleep(0 if side.is_quick else 2)  # for the work that follows a start
            requests = Requests(connection, timer)
            for group in (requests.pods, requests.config_maps, requests.widgets, requests.others, requests.secrets):
                group()
            measure_access(connection, timer, kubeconfig)
    return timer.figures


TITLES = [
    *(f"{verb} {noun}" for noun in (POD, SECRET, CONFIG_MAP, WIDGET, LARGE_WIDGET) for verb in VERBS),
    *(f"{verb} {SECRET} in protobuf" for verb in ("get", "replace")),
    *(
        f"list {noun} as {name}"
        for noun in ("500 pods", "200 large Secrets", "200 small custom resources", "20 large custom resources")
        for name in LISTS
    ),
    "list 500 pods as YAML",
    *(f"watch-list {noun} as metadata in protobuf" for noun in ("500 pods", "200 large Secrets")),
    "delete 500 pods as a collection",
    *OTHERS,
    *ACCESS_TITLES,
]
CASE = Case(
    "features-apiserver",
    "What do large objects and less common requests cost the API server?",
    measure,
    lambda: f"Kubernetes {kubernetes_version()} on kvcluster's store",
    rows=build_rows(TITLES),
    pairs=1,
)
