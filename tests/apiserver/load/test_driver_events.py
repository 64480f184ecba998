"""The pure parts of the Kubernetes driver: framing, the check of contents, and the rules for pods."""

from __future__ import annotations

import json
import random
from copy import deepcopy
from typing import Any
from unittest import mock

import pytest

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.load.driver.connection import MAX_HEAD_BYTES, Connection
from apiserver.load.driver.contents import EventParser
from apiserver.load.driver.encodings import ENCODINGS, DecodeError
from apiserver.load.driver.objects import RunObjects
from apiserver.load.driver.pods import find_way_to_node, may_create_pods
from apiserver.objects import protobuf
from kvcluster.bench import LoadError
from kvcluster.bench.driver import CREATE, DAMAGED, DELETE, FOREIGN, UPDATE, Deliveries
from kvcluster.bench.model import DataSet, Model, Watchers
from kvcluster.bench.recorder import Recorder

RUN_ID = "0123456789abcdef"
CONFIG_MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"labels": {"app": "a"}}, "data": {"a": "1"}}
POD_SPEC = {"nodeName": "worker-1", "schedulerName": "default-scheduler", "containers": [{"name": "a", "image": "a"}]}
OUR_FIELDS = {"manager": "kvcluster-load", "operation": "Update", "fieldsV1": {"f:data": {"f:a": {}}}}


CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def connect() -> Connection:
    connection = Connection()
    connection.connection_made(mock.Mock())
    return connection


def make_objects(manifest: dict[str, Any], watched: Any = "prefix") -> RunObjects:
    data = DataSet(keys=10, shards=3, manifest=manifest)
    return RunObjects(Model(protocol="kubernetes", data=data, watchers=(Watchers(watched=watched),)), RUN_ID, 8)


def as_stored(obj: dict[str, Any], revision: int = 7) -> dict[str, Any]:
    stored = deepcopy(obj)
    stored["metadata"].update(namespace="bench", uid="u", resourceVersion=str(revision), managedFields=[OUR_FIELDS])
    return deepcopy(stored)


def encode(encoding: str, event_type: str, obj: dict[str, Any]) -> bytes:
    if encoding == "json":
        return json.dumps({"type": event_type, "object": obj}).encode() + b"\n"
    with using_features(find_features(DEFAULT_VERSION)):
        return protobuf.watch_frame(event_type, protobuf.encode_object(f"core.v1.{obj['kind']}", obj))


class Watch:
    """Parses events as a group of watchers does."""

    def __init__(self, encoding: str, manifest: dict[str, Any] = CONFIG_MAP) -> None:
        self.objects = make_objects(manifest)
        self.encoding = encoding
        admitted = ENCODINGS[encoding].decode_frame(self.frame("ADDED", as_stored(self.objects.build(0, 0)))).object
        self.parser = EventParser(self.objects, ENCODINGS[encoding], admitted)

    def frame(self, event_type: str, obj: dict[str, Any]) -> bytes:
        frame, _ = ENCODINGS[self.encoding].split(encode(self.encoding, event_type, obj))
        return frame

    def parse(self, event_type: str, obj: dict[str, Any]) -> Any:
        """Returns the events without their lineage."""
        events = self.parser.parse(self.frame(event_type, obj))
        return events and [event[:6] for event in events]


@pytest.fixture(params=ENCODINGS)
def watch(request: pytest.FixtureRequest) -> Watch:
    return Watch(request.param)


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("seed", range(10))
async def test_frames_survive_any_division_into_chunks_and_reads(encoding: str, seed: int):
    chooser = random.Random(seed)

    def divide(data: bytes) -> list[bytes]:
        cuts = sorted(chooser.sample(range(1, len(data)), chooser.choice([0, 5, len(data) // 2, len(data) - 1])))
        return [data[start:end] for start, end in zip([0, *cuts], [*cuts, len(data)], strict=True)]

    sent = [as_stored(make_objects(CONFIG_MAP).build(key, key), key + 1) for key in range(3)]
    body = b"".join(encode(encoding, "ADDED", obj) for obj in sent)
    chunked = b"".join(b"%x\r\n%b\r\n" % (len(chunk), chunk) for chunk in divide(body)) + b"0\r\n\r\n"
    frames = [b""]

    def on_body(data: bytes) -> None:
        frames.extend(ENCODINGS[encoding].split(frames.pop() + data))

    connection = connect()
    response = connection.send(b"request", on_body)
    for data in divide(CHUNKED + chunked):
        assert not response.ended.done()
        connection.data_received(data)
    assert response.ended.result() == "" and connection.is_open and frames.pop() == b""
    assert [ENCODINGS[encoding].decode_frame(frame).object for frame in frames] == sent
    assert [ENCODINGS[encoding].decode_added_name(frame) for frame in frames] == [
        obj["metadata"]["name"] for obj in sent
    ]


@pytest.mark.parametrize(
    ("data", "reason", "is_reusable"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", "", True),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}", "", True),
        (b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}", "", False),
        (b"HTTP/1.0 200 OK\r\n\r\n{}", "", True),  # only the end of the connection ends the body
        (b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}", "the server closed the connection", True),
        (CHUNKED + b"<html>\r\n", "the response is not HTTP/1.1", False),
        (b"SSH-2.0\r\n", "the response is not HTTP/1.1", False),
        pytest.param(b"HTTP/1.1 200 OK\r\nA: " + b"a" * MAX_HEAD_BYTES, "the headers of", False, id="long header"),
    ],
)
async def test_response_ends_with_its_body_or_with_a_reason(data: bytes, reason: str, is_reusable: bool):
    connection = connect()
    response = connection.send(b"request")
    connection.data_received(data)
    assert connection.is_open == is_reusable
    connection.connection_lost(None)
    if reason:
        assert response.ended.result().startswith(reason)
    else:
        assert (response.ended.result(), response.status, response.pieces) == ("", 200, [b"{}"])


@pytest.mark.parametrize(("event_type", "verb"), [("ADDED", CREATE), ("MODIFIED", UPDATE), ("DELETED", DELETE)])
def test_event_has_the_revision_key_and_stamp_of_its_object(watch: Watch, event_type: str, verb: int):
    assert watch.parse(event_type, as_stored(watch.objects.build(4, 99))) == [(7, 4, verb, 99, 0, 0)]


def test_each_frame_is_parsed_once_for_all_watchers(watch: Watch):
    deliveries = Deliveries(Recorder(), lambda: 0)
    frames = [watch.frame("ADDED", as_stored(watch.objects.build(key, 5), key + 1)) for key in range(3)]
    for frame in frames * 100:
        assert deliveries.find(bytes(bytearray(frame)), watch.parser.parse) is not None
    assert deliveries.parses == 3


CHANGES = {
    "a value": lambda obj: obj["data"].update(a="2"),
    "a missing field": lambda obj: obj.pop("data"),
    "a further entry": lambda obj: obj["data"].update(b="2"),
    "a further field": lambda obj: obj.update(immutable=True),
    "a label": lambda obj: obj["metadata"]["labels"].update(app="b"),
    "the shard": lambda obj: obj["metadata"]["labels"].update({"kvcluster/shard": "0"}),
    "a further annotation": lambda obj: obj["metadata"]["annotations"].update(x="y"),
    "the padding": lambda obj: obj["metadata"]["annotations"].update({"kvcluster/padding": "xxxx"}),
    "the stamp": lambda obj: obj["metadata"]["annotations"].update({"kvcluster/written": "9x"}),
    "the namespace": lambda obj: obj["metadata"].update(namespace="other"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_changed_contents_are_damaged_unless_another_client_has_changed_them(watch: Watch, change: str):
    obj = as_stored(watch.objects.build(4, 99))
    CHANGES[change](obj)
    assert watch.parse("MODIFIED", obj) == [(7, 4, UPDATE, DAMAGED, 0, 0)]
    obj["metadata"]["resourceVersion"] = "8"
    obj["metadata"]["managedFields"].append({**OUR_FIELDS, "manager": "kubectl"})
    # No client can move an object to another namespace.
    assert watch.parse("MODIFIED", obj)[0][3] == {"the stamp": FOREIGN, "the namespace": DAMAGED}.get(change, 99)


def test_watchers_must_get_the_same_object_for_a_revision(watch: Watch):
    obj = as_stored(watch.objects.build(4, 99))
    assert watch.parse("MODIFIED", obj)[0][3] == 99
    obj["metadata"]["uid"] = "other"
    assert watch.parse("MODIFIED", obj)[0][3] == DAMAGED


@pytest.mark.parametrize(
    "name", ["other", "bench-4", "bench-01234567-04", "bench-01234567-10", "bench-76543210-4", "4"]
)
def test_objects_of_other_clients_and_runs_are_foreign(watch: Watch, name: str):
    obj = as_stored(watch.objects.build(4, 99))
    obj["metadata"]["name"] = name
    assert watch.parse("ADDED", obj) == [(7, name, CREATE, FOREIGN, 0, 0)]


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_deletion_timestamp_of_a_pod_does_not_count_as_an_event(encoding: str):
    watch = Watch(encoding, {"apiVersion": "v1", "kind": "Pod", "spec": POD_SPEC})
    pod = as_stored(watch.objects.build(4, 99))
    pod["metadata"].update(deletionTimestamp="2026-01-02T03:04:05Z", deletionGracePeriodSeconds=0)
    assert watch.parse("MODIFIED", pod) is None
    assert watch.parse("DELETED", pod) == [(7, 4, DELETE, 99, 0, 0)]


@pytest.mark.parametrize("frame", [b"garbage", b'{"type": []}', b"[]", b'{"type": "ADDED", "object": 1}', b"\x0a\xff"])
def test_invalid_frames_are_no_events(watch: Watch, frame: bytes):
    assert watch.parser.parse(frame) is None
    with pytest.raises(DecodeError, match="not a watch event"):
        watch.parser.decode_frame(frame)


@pytest.mark.parametrize(
    "path", ["spec", "spec.template.spec", "spec.jobTemplate.spec.template.spec", "spec.roles.0.pod"]
)
def test_every_pod_spec_is_kept_off_real_nodes(path: str):
    fields: Any = POD_SPEC
    for name in reversed(path.split(".")):
        fields = [fields] if name == "0" else {name: fields}
    manifest = {"apiVersion": "example.com/v1", "kind": "Any", **fields}
    assert find_way_to_node(manifest) == "its nodeName is worker-1"
    spec = obj = make_objects(manifest).build(0, 0)
    for name in path.split("."):
        spec = spec[0 if name == "0" else name]
    assert spec["nodeName"] == "kvcluster-load-worker-1"
    assert spec["schedulerName"] == "kvcluster-load-none"
    assert spec["nodeSelector"] == {"kvcluster/no-such-node": "true"}
    assert find_way_to_node(obj) is None
    del spec["schedulerName"], spec["nodeSelector"]
    assert find_way_to_node(obj) is not None


def test_kubelets_select_nodes_that_do_not_exist():
    objects = make_objects({"apiVersion": "v1", "kind": "Pod", "spec": POD_SPEC}, watched="field")
    assert objects.build(4, 0)["spec"]["nodeName"] == "kvcluster-load-1"
    assert objects.selector("field", range(1, 10, 3)) == {"fieldSelector": "spec.nodeName=kvcluster-load-1"}


def test_only_known_kinds_are_harmless():
    assert not may_create_pods(CONFIG_MAP)
    assert may_create_pods({"apiVersion": "example.com/v1", "kind": "ConfigMap"})
    assert may_create_pods({"apiVersion": "v1", "kind": "Node"})


def test_identity_owners_and_finalizers_of_a_manifest_are_dropped():
    metadata = {"name": "real", "namespace": "production", "finalizers": ["a"], "ownerReferences": [{"name": "a"}]}
    obj = make_objects({**CONFIG_MAP, "metadata": metadata}).build(0, 0)
    assert set(obj["metadata"]) == {"name", "labels", "annotations"}
    assert obj["metadata"]["labels"]["kvcluster-load"] == RUN_ID


@pytest.mark.parametrize("manifest", [{"kind": "Pod"}, {**CONFIG_MAP, "metadata": "x"}])
def test_invalid_manifest_is_rejected(manifest: dict[str, Any]):
    with pytest.raises(LoadError, match="the manifest"):
        make_objects(manifest)
