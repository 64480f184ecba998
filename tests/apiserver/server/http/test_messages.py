"""Watches and logs over WebSockets, read with the package websocket-client."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing

import pytest
from websocket import ABNF, WebSocket, WebSocketBadStatusException, create_connection

from apiserver import LocalCluster
from tests.helpers.waiting import WAIT_S

LOG = "/api/v1/namespaces/default/pods/web/log"
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: nginx, image: nginx}]}
"""
TEXT, BINARY, CLOSE = ABNF.OPCODE_TEXT, ABNF.OPCODE_BINARY, ABNF.OPCODE_CLOSE


@pytest.fixture(scope="module")
def kube() -> Iterator[LocalCluster]:
    with LocalCluster(nodes=1) as kube:
        kube.apply(POD)
        kube.wait("pod/web", "Ready")
        yield kube


def connect(kube: LocalCluster, path: str, *protocols: str, **headers: str) -> closing[WebSocket]:
    url = f"ws{kube.url.removeprefix('http')}{path}"
    return closing(create_connection(url, subprotocols=protocols, header=headers, timeout=WAIT_S))


@pytest.mark.parametrize("path", ["/api/v1/nodes?watch=1", "/apis/autoscaling/v1/horizontalpodautoscalers?watch=1"])
def test_each_message_of_a_watch_is_an_event(kube, path):
    """Also if the objects are stored in another version than the client's, as the second ones are."""
    hpa = {"maxReplicas": 1, "scaleTargetRef": {"kind": "Deployment", "name": "a", "apiVersion": "apps/v1"}}
    with connect(kube, path) as watch:
        kube.apply({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "new"}})
        kube.apply(
            {
                "apiVersion": "autoscaling/v2",
                "kind": "HorizontalPodAutoscaler",
                "metadata": {"name": "new"},
                "spec": hpa,
            }
        )
        while True:
            kind, data = watch.recv_data()
            event = json.loads(data)
            assert (kind, event["type"]) == (TEXT, "ADDED")
            if event["object"]["metadata"]["name"] == "new":
                break
    kube.delete("node/new")
    kube.delete("hpa/new")


def test_a_watch_in_protobuf_has_binary_messages(kube):
    accept = "application/vnd.kubernetes.protobuf;stream=watch"
    with connect(kube, "/api/v1/nodes?watch=1", Accept=accept) as watch:
        kind, data = watch.recv_data()
        assert kind == BINARY
        assert data.startswith(b"\n\x05ADDED\x12")  # a WatchEvent


@pytest.mark.parametrize(
    ("protocol", "sent"),
    [
        ("", [(BINARY, b""), (BINARY, b"one\n")]),
        ("binary.k8s.io", [(BINARY, b""), (BINARY, b"one\n")]),
        ("base64.binary.k8s.io", [(TEXT, b""), (TEXT, b"b25lCg==")]),
    ],
)
@pytest.mark.parametrize("query", ["?tailLines=1", "?tailLines=1&follow=1&limitBytes=4"])
def test_the_bytes_of_a_log_follow_an_empty_message(kube, query, protocol, sent):
    kube.pods().write_log("one")
    with connect(kube, LOG + query, *filter(None, [protocol])) as log:
        assert log.getsubprotocol() == (protocol or None)
        assert [log.recv_data(), log.recv_data()] == sent
        assert log.recv_data()[0] == CLOSE


def test_a_log_in_an_unknown_subprotocol_is_rejected(kube):
    with pytest.raises(WebSocketBadStatusException, match="403 Forbidden.*v4.channel.k8s.io"):
        connect(kube, LOG, "v4.channel.k8s.io")
