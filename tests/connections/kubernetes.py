"""A round with a Kubernetes component, which gets new work during the faults.

    scheduler or controllers ──▶ relay "apiserver" ──▶ API server ──▶ relay "store" ──▶ one member

After the last fault, a new object must be acknowledged. It and all earlier ones must exist, and the component must have
handled them: the scheduler binds pods, and the controllers create the pods of ReplicaSets.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, NamedTuple

from apiserver.client import HttpTransport, Transport, load_kubeconfig
from tests.connections.members import Member
from tests.connections.plan import Certificates, Component, KubernetesPlan
from tests.connections.rounds import Limit, Round
from tests.helpers import builders
from tests.histories.faults import wait_until
from tests.histories.history import Verb
from tests.histories.processes import write_kubeconfig
from tests.histories.workload import send
from tests.simulation import Violation

Object = dict[str, Any]

CREATE_PAUSE_S = 3.0
POLL_S = 0.5
REQUEST_TIMEOUT_S = 5.0
"""A request that waits for a dead connection to the store must not hold up the next one."""


class _Work(NamedTuple):
    path: str
    build: Callable[[str], Object]
    is_done: Callable[[Object], bool]


_WORK = {
    Component.SCHEDULER: _Work(
        "/api/v1/namespaces/default/pods",
        lambda name: builders.pod(name, tolerations=[{"operator": "Exists"}]),
        lambda pod: "nodeName" in pod["spec"],
    ),
    Component.CONTROLLERS: _Work(
        "/apis/apps/v1/namespaces/default/replicasets",
        lambda name: builders.workload("ReplicaSet", name, replicas=1),
        lambda replica_set: replica_set["status"]["replicas"] == 1,
    ),
}


class _User:
    """Creates and reads objects, through no relay."""

    def __init__(self, transport: Transport, work: _Work) -> None:
        self._transport = transport
        self._work = work
        self._acknowledged: list[str] = []

    async def retry(self, verb: Verb, path: str, body: Object | None, *statuses: int) -> tuple[int, Object]:
        """Sends a request until the response has one of the statuses."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(REQUEST_TIMEOUT_S):
                    status, response = await send(self._transport, verb, path, body)
                if status in statuses:
                    return status, response
            await asyncio.sleep(POLL_S)

    async def create(self, path: str, body: Object) -> None:
        await self.retry(Verb.CREATE, path, body, HTTPStatus.CREATED, HTTPStatus.CONFLICT)

    async def create_work(self) -> None:
        for number in itertools.count():
            name = f"work-{number}"
            await self.create(self._work.path, self._work.build(name))
            self._acknowledged.append(name)
            await asyncio.sleep(CREATE_PAUSE_S)

    async def wait_for_new_work(self) -> list[str]:
        """Waits until another object is acknowledged, and returns the names of all."""
        count = len(self._acknowledged)
        await wait_until(lambda: len(self._acknowledged) > count)
        return list(self._acknowledged)

    async def wait_until_done(self, name: str) -> None:
        path = f"{self._work.path}/{name}"
        while True:
            status, found = await self.retry(Verb.GET, path, None, HTTPStatus.OK, HTTPStatus.NOT_FOUND)
            if status == HTTPStatus.NOT_FOUND:
                raise Violation(f"an acknowledged object was lost: {path}")
            if self._work.is_done(found):
                return
            await asyncio.sleep(POLL_S)


async def run_kubernetes_round(round: Round, plan: KubernetesPlan) -> None:
    """Raises Violation."""
    user = await _start_control_plane(round, plan.component)
    round.start_task(user.create_work())

    async def check(limit: Limit) -> None:
        async with round.within(limit, "the API server acknowledged no write"):
            names = await user.wait_for_new_work()
        for name in names:
            async with round.within(limit, f"the {plan.component} did not handle {name}"):
                await user.wait_until_done(name)
        round.acknowledged = len(names)

    await check(Limit.START)
    for step in plan.steps:
        await round.disturb(step)
    await check(Limit.COMPONENT)


async def _start_control_plane(round: Round, component: Component) -> _User:
    host, stack = round.host, round.stack
    peer = await round.add_relay("peer")
    store = await round.add_relay("store")
    front = await round.add_relay("apiserver")
    member = Member(round, "m0", peer, store, "http", Certificates.NONE)
    await member.start([member])

    async with round.within(Limit.START, "the API server did not start"):
        await member.call(lambda client: client.get(b"check"))
        stack.push_async_callback(
            await host.start_api_server(front.target_port, [member.client_url], member.client_tls)
        )
        transport = HttpTransport.from_kubeconfig(load_kubeconfig(write_kubeconfig(host.directory, front.target_port)))
        stack.push_async_callback(transport.close)
        user = _User(transport, _WORK[component])
        await user.create("/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "default"}})
        await user.create("/api/v1/nodes", builders.node("node", status={"allocatable": {"pods": "1000"}}))

    stack.push_async_callback(await host.start_component(component, write_kubeconfig(host.directory, front.port)))
    return user
