"""What the examples in docstrings assume: for each module, code that runs before them.

The code may await. `stack` is an AsyncExitStack that is closed after the examples. `address` replaces etcd's default address.
"""

from __future__ import annotations

SKETCHES = {
    "apiserver.scheduler.dra.devices",
    "apiserver.testing.operator.idleness",
    "apiserver.testing.operator.observer",
    "kvcluster.bench.pacer",
    "kvcluster.member.member",
    "kvcluster.raft.rawnode",
    "kvcluster.wire.client",
}
"""Modules whose docstrings outline a calling sequence in pseudocode."""

ETCD = """
import kvcluster
address = stack.enter_context(kvcluster.Cluster()).url.removeprefix("http://")
"""
STORE_CLIENT = """
import kvcluster
client = (await stack.enter_async_context(kvcluster.AsyncCluster(members=1))).client()
"""
CLUSTER = """
import apiserver
from apiserver.testing.local_backend import LocalBackend
cluster = await stack.enter_async_context(LocalBackend(devices="h100"))
await cluster.wait_ready()
client, fleet, faults, requests = cluster.client(), cluster.fleet, cluster.fault_injector.faults, cluster.fault_injector.requests
"""
POD = """
pod = {"metadata": {"name": "web-0"}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}}
"""
SITE = """
import json, pathlib
labels = {"app": "blog"}
template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "nginx"}]}}
spec = {"selector": {"matchLabels": labels}, "template": template}
site = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "blog"}, "spec": spec}
pathlib.Path("site.yaml").write_text(json.dumps(site))
"""
APPLY_OVER_HTTP = """
import aiohttp
url = f"{cluster.url}/apis/apps/v1/namespaces/default/deployments/blog?fieldManager=example"
async with aiohttp.request("PATCH", url, json=site, headers={"Content-Type": "application/apply-patch+yaml"}):
    pass
"""
RECORDED_STATES = """
from apiserver.explore.comparing.end_state import StateRecorder
async with StateRecorder(cluster) as recorder:
    state = reference_1 = reference_2 = reference_3 = await recorder.read()
"""
HANDLES = """
import apiserver
kube = stack.enter_context(apiserver.LocalCluster(time="manual", devices="h100"))
"""
OPERATOR = """
import pathlib, shlex
from tests.apiserver.testing.installations import mirror
manager = pathlib.Path("bin/manager")
manager.parent.mkdir()
manager.write_text(f"#!/bin/sh\\nexec {shlex.join(mirror())}")
manager.chmod(0o700)
"""
TABLES = "from apiserver.objects.kinds.tables import AGE, NAME, table_of"

SETUPS = {
    "apiserver.explore.comparing.comparison": CLUSTER + RECORDED_STATES,
    "apiserver.explore.comparing.end_state": CLUSTER,
    "apiserver.testing.handles.requests": HANDLES + "from apiserver import AsyncLocalCluster",
    "apiserver.testing.handles.nodes": HANDLES + "from apiserver import AsyncLocalCluster",
    "apiserver.testing.handles.pods": HANDLES + "from apiserver import AsyncLocalCluster",
    "apiserver.client.client": CLUSTER,
    "apiserver.client.discovery": CLUSTER,
    "apiserver.client.events": CLUSTER,
    "apiserver.client.http_transport": CLUSTER + "from apiserver import Client",
    "apiserver.client.informer": CLUSTER,
    "apiserver.client.leader_election": CLUSTER,
    "apiserver.client.reflector": CLUSTER + "import asyncio, random\nfrom apiserver.client import LoopClock",
    "apiserver.client.responses": CLUSTER,
    "apiserver.client.work_queue": "from apiserver.client import LoopClock",
    "apiserver.testing.kube": SITE,
    "apiserver.testing.kube_async": SITE,
    "apiserver.testing.commands.objects": CLUSTER,
    "apiserver.testing.operator.handles": HANDLES + SITE + OPERATOR,
    "apiserver.testing.local": SITE,
    "apiserver.controllers.manager": CLUSTER,
    "apiserver.diagnosis.changes": CLUSTER + "await fleet.node('node-0').cordon()",
    "apiserver.diagnosis.history": """
import apiserver
cluster = await stack.enter_async_context(apiserver.AsyncLocalCluster())
""",
    "apiserver.nodes.simulated.faults.device_handle": CLUSTER,
    "apiserver.nodes.simulated.faults.node_handle": CLUSTER,
    "apiserver.nodes.simulated.faults.pod_rules": CLUSTER,
    "apiserver.objects.kinds.declare": TABLES + "\nfrom apiserver.objects import api\ndef _default(obj): ...",
    "apiserver.objects.kinds.decoding": "from apiserver.objects.kinds.core.pod import RESOURCE as PODS\nbody = b'{}'",
    "apiserver.objects.meta.structural.jsonpath": "obj = {'status': {'conditions': [{'type': 'Ready', 'status': 'True'}]}}",
    "apiserver.objects.meta.typed": POD + "from apiserver.objects.kinds.schemas import find_type",
    "apiserver.objects.meta.zero_values": "from apiserver.objects.kinds.schemas import find_type",
    "apiserver.objects.protobuf.decoder": "body = b''",
    "apiserver.objects.protobuf.encoder": POD,
    "apiserver.protocols.spdy": """
import io
peer, socket = SpdyConnection(), io.BytesIO()
peer.open({"streamtype": "stdout"})
data = peer.take_output()
""",
    "apiserver.scheduler.config.config": "from apiserver.scheduler import check_config",
    "apiserver.scheduler.scheduler": CLUSTER + "from apiserver.scheduler import ProfileConfig",
    "apiserver.scheduler.simulation.simulation": POD + "nodes, pods = [{'metadata': {'name': 'node-0'}}], [pod]",
    "apiserver.server.fault_injection": CLUSTER + "server, clock = cluster.api_server, cluster.timers",
    "apiserver.server.fault_injection.activity": CLUSTER + "injector = cluster.fault_injector",
    "apiserver.server.fault_injection.faults": CLUSTER,
    "apiserver.server.fault_injection.request_log": CLUSTER + SITE + APPLY_OVER_HTTP,
    "kvcluster": ETCD,
    "kvcluster.client": ETCD,
    "kvcluster.client.concurrency": STORE_CLIENT,
    "kvcluster.client.concurrency.election": STORE_CLIENT,
    "kvcluster.client.concurrency.lock": STORE_CLIENT + "from kvcluster.client import PutOp",
    "kvcluster.client.concurrency.session": STORE_CLIENT,
    "kvcluster.client.holding": STORE_CLIENT,
    "kvcluster.client.interface": ETCD + STORE_CLIENT,
    "kvcluster.client.keepalive": STORE_CLIENT + "lease = await client.grant(60)",
    "kvcluster.client.mirror": STORE_CLIENT,
    "kvcluster.client.namespace": STORE_CLIENT,
    "kvcluster.client.opening": STORE_CLIENT,
    "kvcluster.client.remote": ETCD,
    "kvcluster.client.stm": STORE_CLIENT,
    "kvcluster.client.sync": ETCD,
    "kvcluster.client.sync_mirror": ETCD + "from kvcluster.client.sync import connect",
    "kvcluster.client.sync_holding": ETCD + "from kvcluster.client.sync import connect",
    "kvcluster.virtual_time.callees": "review = {}\nasync def post(review): ...",
    "kvcluster.cluster.faults": """
import kvcluster
cluster = await stack.enter_async_context(kvcluster.AsyncCluster(members=3))
""",
    "kvcluster.cluster.in_process.handles": "from kvcluster import AsyncCluster, Cluster",
    "kvcluster.cluster.in_process.request_log": "import kvcluster\netcd = stack.enter_context(kvcluster.Cluster())",
    "kvcluster.support.configuration.arguments": """
from apiserver.testing.local_backend import LocalBackend
""",
    "kvcluster.support.configuration.settings": "from apiserver.config import AuditConfig",
    "kvcluster.bench": ETCD + "import asyncio",
    "kvcluster.bench.model_file": ETCD
    + """
import pathlib
pathlib.Path("slow-watchers.yaml").write_text("{writers: [{rate: 10}], watchers: [{name: slow, read_rate: 1}]}")
""",
    "kvcluster.bench.workers": ETCD,
    "kvcluster.cluster.lasting_faults": "from kvcluster import AsyncCluster, Cluster",
    "kvcluster.harness.faults.handles": """
import apiserver
kube = stack.enter_context(apiserver.LocalCluster(nodes=0))
""",
    "kvcluster.harness.faults.rules": CLUSTER,
    "kvcluster.mvcc.chunks": "chunks = [bytes(60), bytes(40)]",
    "kvcluster.support.concurrency.loop_thread": "from kvcluster import AsyncCluster\ncluster = AsyncCluster(members=1)",
    "kvcluster.virtual_time.virtual_clock": "def evict(): ...",
    "kvcluster.watch": """
from unittest.mock import Mock
from kvcluster.mvcc import Store
store, receiver = Store(), Mock()
""",
}
