"""The clock waits for a client whose watch was sent a change, and for nothing else."""

from __future__ import annotations

import asyncio
import inspect
import json
import math
import socket
import sys
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from apiserver import LocalCluster
from kvcluster.virtual_time import holds, virtual_clock
from kvcluster.virtual_time.reactions import Reactions
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.helpers.waiting import WAIT_S

FOREVER_S = 86_400
"""A reaction time that does not pass during a test."""
PODS = "/api/v1/pods"
NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/leases"
SLEEPER = """
apiVersion: v1
kind: Pod
metadata: {name: sleeper}
spec: {restartPolicy: Never, containers: [{name: main, image: busybox, command: [sleep, "600"]}]}
"""
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
SOURCE = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "source"}}
COMPUTING_OPERATOR = """
import base64, os, pathlib, ssl, sys, time, urllib.request, yaml

config = yaml.safe_load(open(sys.argv[1]))
user, tls = config["users"][0]["user"], ssl._create_unverified_context()
headers = {"Authorization": "Bearer " + user["token"]} if "token" in user else {}
if "client-key-data" in user:
    pem = pathlib.Path(os.environ["HOME"], "client.pem")
    pem.write_bytes(base64.b64decode(user["client-certificate-data"]) + base64.b64decode(user["client-key-data"]))
    tls.load_cert_chain(pem)

url = config["clusters"][0]["cluster"]["server"] + "/api/v1/configmaps?watch=true&fieldSelector=metadata.name=source"
for line in urllib.request.urlopen(urllib.request.Request(url, headers=headers), context=tls):
    end_s = time.monotonic() + 0.3
    while time.monotonic() < end_s:
        pass
    pathlib.Path(sys.argv[2]).touch()
"""
"""Computes for 0.3 s after each change of the ConfigMap, without any request, and then creates a file."""


@pytest.fixture
def has_waited(monkeypatch: pytest.MonkeyPatch) -> threading.Event:
    """An event that is set when the clock first waits for clients."""
    event = threading.Event()
    on_wait = Reactions.on_wait

    def record(reactions: Reactions, real_s: float) -> None:
        on_wait(reactions, real_s)
        event.set()

    monkeypatch.setattr(Reactions, "on_wait", record)
    return event


@contextmanager
def watching(kube: LocalCluster, path: str) -> Iterator[Iterator[dict[str, Any]]]:
    """Opens a watch of the changes from now on, which lasts ten minutes."""
    with urlopen(kube.url + path, timeout=WAIT_S) as response:
        revision = json.load(response)["metadata"]["resourceVersion"]
    query = f"watch=true&allowWatchBookmarks=true&timeoutSeconds=600&resourceVersion={revision}"
    with urlopen(f"{kube.url}{path}?{query}", timeout=WAIT_S) as response:
        yield map(json.loads, response)


async def advance_until_it_waits(kube: LocalCluster, has_waited: threading.Event) -> float:
    """Returns the seconds by which the clock has moved."""
    before_s = kube.now_s()
    advancing = asyncio.create_task(kube.aio.advance(hours=1))
    assert await asyncio.to_thread(has_waited.wait, WAIT_S)
    moved_s = kube.now_s() - before_s
    advancing.cancel()
    with pytest.raises(asyncio.CancelledError):
        await advancing
    return moved_s


async def test_an_advance_waits_after_a_change_on_its_way(has_waited: threading.Event):
    with LocalCluster(time="manual", reaction_time_s=FOREVER_S) as kube:
        kube.apply(SLEEPER)
        kube.settle()
        with watching(kube, PODS):
            assert await advance_until_it_waits(kube, has_waited) == pytest.approx(600)
            assert kube.get("pod/sleeper")["status"]["phase"] == "Succeeded"


async def test_a_change_of_a_node_is_no_heartbeat(has_waited: threading.Event):
    with LocalCluster(time="manual", reaction_time_s=FOREVER_S) as kube, watching(kube, NODES):
        kube.patch("node/node-0", {"spec": {"unschedulable": True}})
        assert await advance_until_it_waits(kube, has_waited) == 0


async def test_a_new_holder_of_a_lease_is_no_heartbeat(has_waited: threading.Event):
    with LocalCluster(time="manual", nodes=0, reaction_time_s=FOREVER_S) as kube:
        kube.create({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lock"}})
        with watching(kube, LEASES):
            kube.patch("lease/lock", {"spec": {"holderIdentity": "other"}})
            assert await advance_until_it_waits(kube, has_waited) == 0


async def test_a_client_has_time_to_resume_its_watch_before_the_next_advance(has_waited: threading.Event):
    with LocalCluster(time="manual", reaction_time_s=FOREVER_S) as kube, watching(kube, PODS):
        kube.advance(minutes=11)
        assert await advance_until_it_waits(kube, has_waited) == 0


def test_auto_waits_too(has_waited: threading.Event):
    with LocalCluster(time="auto", reaction_time_s=FOREVER_S) as kube, watching(kube, PODS):
        kube.apply(SLEEPER)
        urllib.request.urlopen(f"{kube.url}/version").close()  # without a client's request, nobody waits
        assert has_waited.wait(WAIT_S)
        assert kube.get("pod/sleeper")["status"]["phase"] == "Running"


@pytest.mark.parametrize("path", [NODES, LEASES])
def test_heartbeats_and_bookmarks_cause_no_wait(has_waited: threading.Event, path: str):
    with LocalCluster(time="manual") as kube:
        kube.advance(minutes=1)
        with watching(kube, path) as events:
            kube.advance(minutes=2)
            kube.advance(minutes=9)
            assert {event["type"] for event in events} == {"MODIFIED", "BOOKMARK"}
    assert not has_waited.is_set()


@pytest.mark.parametrize("reaction_time_s", [0, 0.02])
def test_a_client_that_never_reacts_does_not_stop_the_clock(has_waited: threading.Event, reaction_time_s: float):
    with LocalCluster(time="manual", reaction_time_s=reaction_time_s) as kube, watching(kube, PODS):
        kube.apply(SLEEPER)
        kube.advance(hours=1)
        assert kube.get("pod/sleeper")["status"]["phase"] == "Succeeded"
    if not reaction_time_s:
        assert not has_waited.is_set()


def test_constant_traffic_does_not_stop_auto(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(virtual_clock, "MAX_QUIET_CHECKS", 2)
    clock = VirtualClock("auto")

    async def poll_for_a_day() -> None:
        has_passed = asyncio.Event()
        clock.call_later(86_400, has_passed.set)
        asyncio.get_running_loop().add_reader(server, server.recv, 1024)
        while not has_passed.is_set():
            client.send(b"poll")
            await asyncio.sleep(virtual_clock.QUIET_S / 4)

    client, server = socket.socketpair()
    with client, server, asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        runner.run(asyncio.wait_for(poll_for_a_day(), WAIT_S))


@pytest.mark.parametrize("seconds", [-1, math.inf, math.nan])
def test_an_invalid_reaction_time_is_rejected(seconds: float):
    with pytest.raises(ValueError, match="reaction_time_s must be"):
        LocalCluster(reaction_time_s=seconds)


@pytest.mark.parametrize("method", ["wait", "settle", "requests.wait"])
def test_waiting_for_a_passive_client_extends_only_a_default_timeout(has_waited: threading.Event, method: str):
    with LocalCluster(time="auto", reaction_time_s=FOREVER_S) as kube, watching(kube, PODS):
        kube.apply(SLEEPER)
        urllib.request.urlopen(f"{kube.url}/version").close()  # without a client's request, nobody waits
        assert has_waited.wait(WAIT_S)
        wait = {
            "wait": partial(kube.wait, "pod/sleeper", "Succeeded"),
            "settle": kube.settle,
            "requests.wait": partial(kube.requests.wait, resource="secrets", verb="delete"),
        }[method]
        default_type = type(inspect.signature(wait).parameters["timeout_s"].default)
        with pytest.raises(TimeoutError, match=r" 0\.3 s .*reaction_time_s"):
            wait(timeout_s=default_type(0.1))
        with pytest.raises(TimeoutError, match=r" 0\.01 s .*reaction_time_s"):
            wait(timeout_s=0.01)


@pytest.mark.parametrize("mode", ["manual", "real"])
async def test_settle_waits_for_a_client_although_no_deadline_is_pending(has_waited: threading.Event, mode: Any):
    with LocalCluster(time=mode, nodes=0, reaction_time_s=FOREVER_S) as kube, watching(kube, CONFIG_MAPS):
        kube.settle()  # the client has nothing to react to yet
        kube.apply(SOURCE)
        settling = asyncio.create_task(kube.aio.settle())
        assert await asyncio.to_thread(has_waited.wait, WAIT_S)
        assert not settling.done()
        settling.cancel()
        with pytest.raises(asyncio.CancelledError):
            await settling


@pytest.mark.parametrize("reaction_time_s", [0, 0.02])
def test_settle_waits_at_most_once_for_a_passive_client(has_waited: threading.Event, reaction_time_s: float):
    with LocalCluster(time="manual", nodes=0, reaction_time_s=reaction_time_s) as kube, watching(kube, CONFIG_MAPS):
        kube.apply(SOURCE)
        kube.settle()
        if reaction_time_s:
            has_waited.clear()
        kube.settle()
        kube.advance(1)
    assert not has_waited.is_set()


def test_an_installation_does_not_wait_for_clients(has_waited: threading.Event):
    webhooks = {
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": "none"},
    }
    with LocalCluster(time="manual", nodes=0, reaction_time_s=FOREVER_S) as kube, watching(kube, CONFIG_MAPS):
        kube.install([SOURCE, webhooks])
    assert not has_waited.is_set()


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux's /proc tells whether a process computes")
def test_the_clock_waits_for_an_operator_that_computes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(holds, "MAX_HOLD_S", WAIT_S)  # a slow host may need more than the limit
    result = tmp_path / "has-reacted"
    command = [sys.executable, "-c", COMPUTING_OPERATOR, "{kubeconfig}", str(result)]
    with LocalCluster(time="manual", nodes=0, reaction_time_s=0.1) as kube, kube.run_operator(command):
        kube.apply(SOURCE)
        kube.advance(1)
        assert result.exists()
