"""Our server responds as the recorded etcd does, whose version it reports."""

from __future__ import annotations

import json
from itertools import chain

from kvcluster.config import ServerConfig
from kvcluster.rpc import SERVER_VERSION
from kvcluster.server import MemberServer
from tests.kvcluster.differential.recording import RECORDING, list_sequences, play_sequences, read_metric_types


async def test_responses_and_the_types_of_metrics_equal_the_recorded_ones():
    recording = json.loads(RECORDING.read_text())
    assert ".".join(map(str, recording["version"])) == SERVER_VERSION
    any_port = ("http://127.0.0.1:0",)
    server = MemberServer(ServerConfig(listen_client_urls=any_port, listen_peer_urls=any_port))
    try:
        await server.start()
        await server.ready()
        port = int(server.client_url.rpartition(":")[2])
        results, types = await play_sequences(port), await read_metric_types(port)
    finally:
        await server.stop()
    for operation, ours, theirs in zip(chain(*list_sequences()), results, recording["results"], strict=True):
        assert ours == theirs, str(operation)
    common = types.keys() & recording["metrics"].keys()
    assert {"etcd_debugging_mvcc_events_total", "etcd_server_health_success"} <= common
    assert {name: types[name] for name in common} == {name: recording["metrics"][name] for name in common}
