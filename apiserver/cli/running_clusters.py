"""`apiserver page`, `why`, `history`, `kill`, `pause` and `start`: commands on a running cluster. All return the exit code."""

from __future__ import annotations

import asyncio
from pathlib import Path

from apiserver.cli.clusters import run_on_cluster
from apiserver.client import Client
from apiserver.cluster import DashboardServer, ObjectCommands
from apiserver.diagnosis.history import ask_history
from apiserver.errors import StatusError
from kvcluster.cluster import ClusterError
from kvcluster.process.gc_tuning import Collector
from kvcluster.terminal import say

DONE = {"kill": "killed", "pause": "paused", "start": "started"}


def run_page(kubeconfig: Path | None, namespace: str | None) -> int:
    """Serves a web page that shows the cluster, until Ctrl-C."""

    async def command(client: Client) -> int:
        await client.raw("/version")  # an error is better than a page that shows one
        Collector().start()  # it reads whole clusters
        async with DashboardServer(client, namespace) as page:
            say(page.url, flush=True)
            await asyncio.Event().wait()
        return 0

    return run_on_cluster(kubeconfig, command)


def run_why(kubeconfig: Path | None, text: str, namespace: str | None) -> int:
    """Says what stands in the way of objects that are not ready. text: such as "deployment/web"; "" for all objects."""

    async def command(client: Client) -> int:
        why = await ObjectCommands(client).why(text, namespace=namespace)
        for line in why.splitlines():
            say(line if not text else f"{text}: {line}")
        if not why:
            say(f"{text or 'everything'} is ready")
        return 1 if why else 0

    return run_on_cluster(kubeconfig, command)


def run_history(kubeconfig: Path | None, text: str, namespace: str) -> int:
    """Shows who has changed an object. text: such as "deployment/web"."""

    async def command(client: Client) -> int:
        resource, name, where = await ObjectCommands(client).reference(text, namespace)
        say(await ask_history(client, resource.name, name, where))
        return 0

    return run_on_cluster(kubeconfig, command)


def run_change(verb: str, names: list[str], kubeconfig: Path | None) -> int:
    """Breaks or mends one part after the other, as apiserver/cluster/control.py describes. verb: a key of DONE."""

    async def command(client: Client) -> int:
        for name in names:
            try:
                await client.raw(f"/kvcluster/{name}/{verb}", method="POST")
            except StatusError as error:
                if error.code != 404:
                    raise
                raise ClusterError("`apiserver up` has not started this cluster") from None
            say(f"{DONE[verb]} {name}")
        return 0

    return run_on_cluster(kubeconfig, command)
