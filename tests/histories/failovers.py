"""Kills the store's leader of `apiserver up --members 3` again and again, each time in the middle of a rollout.

After each kill the rollout must complete, while the killed member is still down. The clients of the workload change Services
all the time, and their history and leftovers are checked as in any run.
"""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random

import kvcluster
from apiserver.cli.addresses import Addresses, parse_addresses
from apiserver.client import HttpTransport, Transport, load_kubeconfig
from tests.helpers import builders
from tests.histories.faults import POLL_S, Fault, find_leader
from tests.histories.history import Object, Problem, Verb, Violation
from tests.histories.processes import BEAT_S, Binaries
from tests.histories.run import (
    MAX_RESPONSES_BETWEEN_FAULTS,
    RECOVERY_S,
    REPAIR_S,
    Report,
    checked_workload,
    find_missing_evidence,
    wait_for_responses,
)
from tests.histories.workload import NAMESPACE, send

NAME = "rolling"
REPLICAS = 20
MAX_KILL_DELAY_S = 1.0
"""The longest time from the start of a rollout to the kill. It is less than the rollout takes."""
CORE = f"/api/v1/namespaces/{NAMESPACE}"
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"


def has_converged(image: str, deployment: Object, pods: Sequence[Object], endpoints: Object) -> bool:
    """Returns whether exactly the replicas of the Deployment exist, have this image, and are the Service's endpoints."""
    pods = [pod for pod in pods if pod["metadata"].get("labels", {}).get("app") == NAME]
    if [pod["spec"]["containers"][0]["image"] for pod in pods] != [image] * REPLICAS:
        return False
    status = deployment.get("status", {})
    if any(status.get(count) != REPLICAS for count in ("replicas", "updatedReplicas", "availableReplicas")):
        return False
    targets = []
    for subset in endpoints.get("subsets") or ():
        targets += [address["targetRef"]["uid"] for address in subset.get("addresses") or ()]
    return sorted(targets) == sorted(pod["metadata"]["uid"] for pod in pods)


async def _wait_for_rollout(transport: Transport, image: str) -> None:
    while True:
        _, deployment = await send(transport, Verb.GET, f"{DEPLOYMENTS}/{NAME}")
        _, pods = await send(transport, Verb.GET, f"{CORE}/pods")
        _, endpoints = await send(transport, Verb.GET, f"{CORE}/endpoints/{NAME}")
        if "spec" in deployment and has_converged(image, deployment, pods.get("items", ()), endpoints):
            return
        await asyncio.sleep(POLL_S)


async def _write(transport: Transport, verb: Verb, path: str, body: Object) -> None:
    status, response = await send(transport, verb, path, body)
    if status not in (200, 201):
        raise RuntimeError(f"the request to {path} has failed without a fault: {status} {response}")


@asynccontextmanager
async def _run_up(binaries: Binaries, flags: Sequence[str]) -> AsyncIterator[Addresses]:
    command = binaries.python("apiserver", "up", "--members=3", "--etcd-compaction-interval=0", "--json", *flags)
    with tempfile.TemporaryDirectory() as directory:
        process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.PIPE, cwd=directory)
        assert process.stdout is not None
        try:
            yield parse_addresses((await asyncio.wait_for(process.stdout.readline(), RECOVERY_S)).decode())
        finally:
            if process.returncode is None:
                process.terminate()
            await process.wait()


async def run_failovers(
    binaries: Binaries, flags: Sequence[str], kills: int, seed: int, log: Callable[[str], object]
) -> Report:
    """Runs the scenario. `flags` are further flags of `apiserver up`."""
    random, report, loop = Random(seed), Report(), asyncio.get_running_loop()
    async with AsyncExitStack() as stack:
        addresses = await stack.enter_async_context(_run_up(binaries, flags))
        transport = HttpTransport.from_kubeconfig(load_kubeconfig(addresses.kubeconfig))
        stack.push_async_callback(transport.close)

        await _write(transport, Verb.CREATE, f"{CORE}/services", builders.service(NAME, selector={"app": NAME}))
        await _write(transport, Verb.CREATE, DEPLOYMENTS, _build_deployment("web:0"))
        await asyncio.wait_for(_wait_for_rollout(transport, "web:0"), RECOVERY_S)

        load = checked_workload(addresses.store_urls, [transport], report, seed=seed, beat_s=BEAT_S, repair_s=REPAIR_S)
        workload = await stack.enter_async_context(load)
        for kill in range(1, kills + 1):
            image = f"web:{kill}"
            try:
                async with asyncio.timeout(RECOVERY_S):
                    leader = await _find_leader_name(addresses.store_urls)
                    await _write(transport, Verb.PATCH, f"{DEPLOYMENTS}/{NAME}", _build_deployment(image))
                    await asyncio.sleep(random.uniform(0, MAX_KILL_DELAY_S))
                    await _write(transport, Verb.CREATE, f"/kvcluster/{leader}/kill", {})
                    killed_s = loop.time()
                    await _wait_for_rollout(transport, image)
                    log(f"kill {kill}, of {leader}: converged after {loop.time() - killed_s:.1f} s")
                    await _write(transport, Verb.CREATE, f"/kvcluster/{leader}/start", {})
                    await wait_for_responses(workload, 1, MAX_RESPONSES_BETWEEN_FAULTS)
            except TimeoutError:
                report.violations.append(Violation(Problem.NO_RECOVERY, (f"kill {kill}",)))
                break
            report.faults[Fault.KILL_LEADER] += 1
        log("waiting for the cleanup")
    report.violations += find_missing_evidence(report, [Fault.KILL_LEADER], kills * MAX_RESPONSES_BETWEEN_FAULTS)
    return report


def _build_deployment(image: str) -> Object:
    """Builds a Deployment whose rollout has four steps, each of which waits for minReadySeconds."""
    strategy = {"rollingUpdate": {"maxSurge": REPLICAS // 4, "maxUnavailable": 0}}
    return builders.deployment(NAME, image=image, replicas=REPLICAS, minReadySeconds=1, strategy=strategy)


async def _find_leader_name(store_urls: Sequence[str]) -> str:
    async with await kvcluster.connect(store_urls[await find_leader(store_urls)]) as leader:
        names = {member.id: member.name for member in await leader.members()}
        return names[(await leader.status()).member_id]
