"""Measures one Python client, for features_clients.py. It prints the figures as JSON.

    python features_clients_process.py CLIENT full|quick STORE KUBECONFIG

Each client is adapted to one set of operations, which the same procedure then times and checks.
"""

# ruff: noqa: PLC0415 - a process imports only the client that it measures

from __future__ import annotations

import asyncio
import gc
import inspect
import json
import sys
import time
from base64 import b64encode
from collections.abc import Callable
from itertools import islice
from types import SimpleNamespace
from typing import Any

from benchmarks.cases.tail import build_pod

SMALL, LARGE, RELEASE = b"v" * 256, b"v" * 1_000_000, b64encode(b"v" * 300_000).decode()


async def resolve(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


class Timer:
    """Collects the `figures`: this process's CPU time for one operation in milliseconds, by its title."""

    def __init__(self, client: str, *, is_quick: bool) -> None:
        self.figures: dict[str, float] = {}
        self._client = client
        self._is_quick = is_quick

    def scale(self, count: int) -> int:
        return min(count, 3) if self._is_quick else count

    async def run(self, title: str, repeats: int, operation: Callable[[int], Any], check: Callable[[Any], Any]) -> None:
        """Calls `operation` with 0, 1 and so on. The first call loads code, and is not measured."""
        repeats = self.scale(repeats)
        result = await resolve(operation(0))
        gc.collect()
        before_s = time.process_time()
        for number in range(1, repeats + 1):
            result = await resolve(operation(number))
        self.figures[f"{self._client}: {title}"] = (time.process_time() - before_s) * 1000 / repeats
        if not check(result):
            raise RuntimeError(f"{title}: the result is wrong: {result!r:.300}")


# ---- etcd clients ----
# `get` and `range` return values. `watch` returns two functions: one returns the values of the next events, and one closes.


async def adapt_our_async(endpoint: str) -> SimpleNamespace:
    from kvcluster.client import PutOp, connect

    client = await connect(endpoint)

    async def get(key: bytes) -> Any:
        return (await client.get(key)).kv.value  # type: ignore[union-attr]

    async def read_range(prefix: bytes) -> list[bytes]:
        return [kv.value for kv in (await client.range(prefix=prefix)).kvs]

    async def watch(prefix: bytes, revision: int) -> Any:
        async def receive(count: int) -> list[bytes]:
            values: list[bytes] = []
            while len(values) < count:
                values += [event.kv.value for event in (await anext(watcher)).events]
            return values

        watcher = await client.watch(prefix=prefix, start_revision=revision)
        return receive, watcher.close

    async def lock() -> bool:
        async with client.lock(b"lock") as held:
            return not held.is_lost

    def put_all(keys: list[bytes]) -> Any:
        return client.txn(success=[PutOp(key, SMALL) for key in keys])

    return SimpleNamespace(
        put=client.put, get=get, put_all=put_all, range=read_range, watch=watch, lock=lock, close=client.close
    )


async def adapt_aetcd(endpoint: str) -> SimpleNamespace:
    import aetcd

    client = aetcd.Client(*endpoint.split(":"), options={"grpc.max_receive_message_length": -1})
    await client.connect()

    async def get(key: bytes) -> Any:
        return (await client.get(key)).value

    async def read_range(prefix: bytes) -> list[bytes]:
        return [kv.value for kv in await client.get_prefix(prefix)]

    async def watch(prefix: bytes, revision: int) -> Any:
        async def receive(count: int) -> list[bytes]:
            return [(await anext(events)).kv.value for _ in range(count)]

        watcher = await client.watch_prefix(prefix, start_revision=revision or None)
        events = aiter(watcher)
        return receive, watcher.cancel

    async def lock() -> Any:
        held = client.lock(b"lock")
        return await held.acquire() and await held.release()

    def put_all(keys: list[bytes]) -> Any:
        return client.transaction([], [client.transactions.put(key, SMALL) for key in keys], [])

    return SimpleNamespace(
        put=client.put, get=get, put_all=put_all, range=read_range, watch=watch, lock=lock, close=client.close
    )


def adapt_our_blocking(endpoint: str) -> SimpleNamespace:
    from kvcluster.client import PutOp, sync

    client = sync.connect(endpoint)

    def watch(prefix: bytes, revision: int) -> Any:
        watcher = client.watch(prefix=prefix, start_revision=revision)
        values = (event.kv.value for batch in watcher for event in batch.events)
        return lambda count: list(islice(values, count)), watcher.close

    def lock() -> bool:
        with client.lock(b"lock") as held:
            return not held.is_lost

    return SimpleNamespace(
        put=client.put,
        get=lambda key: client.get(key).kv.value,  # type: ignore[union-attr]
        put_all=lambda keys: client.txn(success=[PutOp(key, SMALL) for key in keys]),
        range=lambda prefix: [kv.value for kv in client.range(prefix=prefix).kvs],
        watch=watch,
        lock=lock,
        close=client.close,
    )


def adapt_pyetcd(endpoint: str) -> SimpleNamespace:
    import pyetcd

    client = pyetcd.client(*endpoint.split(":"), grpc_options=[("grpc.max_receive_message_length", -1)])

    def watch(prefix: bytes, revision: int) -> Any:
        events, cancel = client.watch_prefix(prefix, start_revision=revision or None)
        return lambda count: [event.value for event in islice(events, count)], cancel

    def lock() -> Any:
        held = client.lock("lock")
        return held.acquire() and held.release()

    return SimpleNamespace(
        put=client.put,
        get=lambda key: client.get(key)[0],
        put_all=lambda keys: client.transaction([], [client.transactions.put(key, SMALL) for key in keys], []),
        range=lambda prefix: [value for value, _ in client.get_prefix(prefix)],
        watch=watch,
        lock=lock,
        close=client.close,
    )


async def measure_etcd(client: SimpleNamespace, timer: Timer) -> None:
    prefix = b"%d/" % time.time_ns()  # two clients use one store
    changes = 100 * timer.scale(49) + 100

    def put_all(number: int) -> Any:
        return client.put_all([prefix + b"%d/%d" % (number % 10, index) for index in range(100)])

    async def catch_up(_: int) -> Any:
        receive, close = await resolve(client.watch(prefix, 1))
        values = await resolve(receive(changes))
        await resolve(close())
        return values

    async def put_and_receive(number: int) -> Any:
        await resolve(client.put(b"watched", SMALL))
        return await resolve(receive(1))

    await timer.run("a put", 500, lambda _: client.put(b"small", SMALL), bool)
    await timer.run("a get", 500, lambda _: client.get(b"small"), SMALL.__eq__)
    await timer.run("a put of 1 MB", 20, lambda _: client.put(b"large", LARGE), bool)
    await timer.run("a get of 1 MB", 20, lambda _: client.get(b"large"), LARGE.__eq__)
    await timer.run("a transaction of 100 puts", 49, put_all, bool)
    await timer.run("a range of 1,000 keys", 50, lambda _: client.range(prefix), ([SMALL] * min(changes, 1000)).__eq__)
    await timer.run("a watch of 5,000 past changes", 5, catch_up, ([SMALL] * changes).__eq__)
    receive, close = await resolve(client.watch(b"watched", 0))
    await timer.run("a put and its watch event", 200, put_and_receive, [SMALL].__eq__)
    await resolve(close())
    await timer.run("a lock and its release", 100, lambda _: client.lock(), bool)
    await resolve(client.close())


# ---- Kubernetes clients ----
# All operations return dicts. `watch` returns the first events.


def adapt_our_kubernetes(kubeconfig: str) -> SimpleNamespace:
    from apiserver.client import Client, HttpTransport, load_kubeconfig

    client = Client(HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig)))

    async def watch(count: int) -> list[Any]:
        async with await client.watch("pods", "default") as stream:
            events = aiter(stream)
            return [(await anext(events)).object for _ in range(count)]

    return SimpleNamespace(
        create=lambda kind, obj: client.create(f"{kind.replace('_', '')}s", obj, "default"),
        get=lambda kind, name: client.get(f"{kind}s", name, "default"),
        list=lambda: client.list("pods", "default"),
        watch=watch,
        close=client.transport.close,
    )


def adapt_official(kubeconfig: str) -> SimpleNamespace:
    import kubernetes

    client = kubernetes.config.new_client_from_config(kubeconfig)
    core = kubernetes.client.CoreV1Api(client)

    def call(method: str, *arguments: Any) -> Any:
        return json.loads(getattr(core, method)(*arguments, _preload_content=False).data)

    def watch(count: int) -> list[Any]:
        events = kubernetes.watch.Watch().stream(core.list_namespaced_pod, "default", deserialize=False)
        return [event["object"] for event in islice(events, count)]

    return SimpleNamespace(
        create=lambda kind, obj: call(f"create_namespaced_{kind}", "default", obj),
        get=lambda kind, name: call(f"read_namespaced_{kind}", name, "default"),
        list=lambda: call("list_namespaced_pod", "default"),
        watch=watch,
        close=client.close,
    )


async def measure_kubernetes(client: SimpleNamespace, timer: Timer) -> None:
    pods = [json.loads(build_pod(f"pod-{number}")) for number in range(timer.scale(199) + 1)]
    await resolve(client.create("service_account", {"metadata": {"name": "default"}}))
    await resolve(client.create("secret", {"metadata": {"name": "large"}, "data": {"release": RELEASE}}))
    await timer.run("create a pod", 199, lambda n: client.create("pod", pods[n]), lambda pod: pod["metadata"]["uid"])
    await timer.run("get a pod", 300, lambda _: client.get("pod", "pod-0"), lambda pod: pod["metadata"]["uid"])
    await timer.run("list 200 pods", 10, lambda _: client.list(), lambda page: len(page["items"]) == len(pods))
    await timer.run("watch 200 pods", 5, lambda _: client.watch(len(pods)), lambda found: found[-1]["spec"])
    await timer.run(
        "get a Secret of 400 KB",
        50,
        lambda _: client.get("secret", "large"),
        lambda secret: secret["data"]["release"] == RELEASE,
    )
    await resolve(client.close())


async def main(name: str, size: str, store: str, kubeconfig: str) -> dict[str, float]:
    clients: dict[str, tuple[str, Any, Any, str]] = {
        "kvcluster.client": ("asyncio etcd client", measure_etcd, adapt_our_async, store),
        "aetcd": ("asyncio etcd client", measure_etcd, adapt_aetcd, store),
        "kvcluster.client.sync": ("blocking etcd client", measure_etcd, adapt_our_blocking, store),
        "etcd-sdk-python": ("blocking etcd client", measure_etcd, adapt_pyetcd, store),
        "apiserver.client": ("Kubernetes client", measure_kubernetes, adapt_our_kubernetes, kubeconfig),
        "kubernetes": ("Kubernetes client", measure_kubernetes, adapt_official, kubeconfig),
    }
    title, measure, adapt, address = clients[name]
    timer = Timer(title, is_quick=size == "quick")
    client = await resolve(adapt(address))
    gc.freeze()  # so that a collection does not depend on the size of the imported modules
    await measure(client, timer)
    return timer.figures


if __name__ == "__main__":
    print(json.dumps(asyncio.run(main(*sys.argv[1:]))))
