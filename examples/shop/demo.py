"""Deploys a shop on three real nodes, updates it while visitors use it, and kills a node.

    make demo                  the containers are host processes; needs no Docker, no root and no network
    make demo RUNTIME=cri      containerd runs the containers, with an image from the Dockerfile

The Dockerfile needs a base image from the internet. If it is missing, the containers use the host's binaries.
The demo stops everything that it starts, and leaves only the shop's image.
"""

from __future__ import annotations

import asyncio
import re
import sys
from collections import Counter
from collections.abc import Collection
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import aiohttp

from apiserver import AsyncLocalCluster, BuildError, add_bare_image, build_image
from apiserver.client import is_ready, load_manifests

HERE = Path(__file__).resolve().parent
IMAGE = "localhost/shop:1"
VISITORS = 4
VISIT_INTERVAL_S = 0.1
ROLLOUT_S = 120
"""A rollout starts real processes one after another. On a busy host, the default of 30 s was too short."""
PODS = 6


def make_image() -> bool:
    """Builds the shop's image. Returns False if the base image is missing; then the shop's image contains no files."""
    try:
        build_image(IMAGE, HERE)
        return True
    except BuildError as error:
        print(f"The image cannot be built: {error}. The containers use the host's binaries.")
    if not Path("/usr/bin/python3").exists():
        raise SystemExit("The demo cannot run here. The host has no /usr/bin/python3.")
    add_bare_image(IMAGE)
    return False


def load_shop(directories: Collection[str]) -> list[dict]:
    """Returns the objects of shop.yaml. All containers get these `directories` of their node."""
    objects = load_manifests(HERE / "shop.yaml")
    for obj in objects:
        if obj["kind"] in ("Deployment", "StatefulSet"):
            pod = obj["spec"]["template"]["spec"]
            for path in directories:
                name = path.strip("/")
                pod.setdefault("volumes", []).append({"name": name, "hostPath": {"path": path}})
                for container in pod["containers"]:
                    mount = {"name": name, "mountPath": path, "readOnly": True}
                    container.setdefault("volumeMounts", []).append(mount)
    return objects


def is_rolled_out(obj: dict) -> bool:
    """Whether all pods of a Deployment or StatefulSet are ready and have its latest version."""
    desired, status = obj["spec"]["replicas"], obj["status"]
    counts = {status.get(field, 0) for field in ("replicas", "updatedReplicas", "readyReplicas", "availableReplicas")}
    return counts == {desired} and status["observedGeneration"] == obj["metadata"]["generation"]


def has_recovered(node: str, pods: Collection[dict]) -> bool:
    """Whether all pods of the shop are ready, and none is on the lost node."""
    return sum(is_ready(pod) and pod["spec"]["nodeName"] != node for pod in pods) == len(pods) == PODS


async def visit(session: aiohttp.ClientSession, url: str, method: str = "GET") -> str:
    """Returns the response body. Raises aiohttp.ClientError."""
    async with session.request(method, url, raise_for_status=True) as response:
        return await response.text()


async def wait_page(session: aiohttp.ClientSession, url: str) -> str:
    """Retries the request until it succeeds, because Services need a moment to find the pods that are ready."""
    while True:
        with suppress(aiohttp.ClientError):
            return await visit(session, url)
        await asyncio.sleep(0.1)


@asynccontextmanager
async def visitors(session: aiohttp.ClientSession, url: str):
    """Runs VISITORS tasks that keep requesting the URL. Yields the counts of "version 1", "version 2" and errors."""
    seen: Counter[str] = Counter()

    async def keep_visiting() -> None:
        while True:
            try:
                seen.update(re.findall("version [0-9]+", await visit(session, url)))
            except aiohttp.ClientError as error:
                seen[str(error)] += 1
            await asyncio.sleep(VISIT_INTERVAL_S)

    tasks = [asyncio.create_task(keep_visiting()) for _ in range(VISITORS)]
    try:
        yield seen
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def run_demo(cluster: AsyncLocalCluster, directories: Collection[str]) -> None:
    async with cluster, aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)) as session:
        if cluster.limitations:
            raise SystemExit(f"The demo cannot run here. {cluster.limitations}")
        dashboard_url = await cluster.dashboard(open_browser=False)
        print(f"The cluster has three nodes. Watch what happens there: {dashboard_url}")
        print("Deploying the shop …")
        await cluster.apply(load_shop(directories))
        for name in ("deployment/prices", "deployment/web", "statefulset/orders"):
            await cluster.wait(name, is_rolled_out, timeout_s=ROLLOUT_S)
        service = await cluster.wait("service/web", lambda service: service["status"]["loadBalancer"].get("ingress"))
        url = await find_url(service)
        await wait_page(session, url)
        await visit(session, f"{url}/apple", "POST")
        print(f"The shop is at {url}. It has received an order for an apple.")
        if sys.stdin.isatty():
            await asyncio.to_thread(input, "Open it in a browser, then press Enter to continue. ")

        print("Deploying version 2, while visitors use the shop …")
        async with visitors(session, url) as seen:
            web = await cluster.get("deployment/web")
            web["spec"]["template"]["spec"]["containers"][0]["env"] = [{"name": "VERSION", "value": "2"}]
            await cluster.client().update("apps/v1/deployments", web)
            await cluster.wait("deployment/web", is_rolled_out, timeout_s=ROLLOUT_S)
        print("Visits:", ", ".join(f"{count} × {what}" for what, count in sorted(seen.items())))
        if set(seen) != {"version 1", "version 2"}:
            raise SystemExit("some requests of the visitors failed")

        orders = await cluster.get("pod/orders-0")
        node = orders["spec"]["nodeName"]
        print(f"Killing {node}, which stores the orders …")
        await cluster.client().raw(f"/kvcluster/{node}/kill", method="POST")  # what `apiserver kill` sends
        # The taint out-of-service lets other nodes replace the pods at once, but only if the node is not ready. The control
        # plane would need 50 s to notice that, so the demo reports it.
        not_ready = {"type": "Ready", "status": "False", "reason": "PoweredOff", "message": "The demo has killed it."}
        await cluster.client().patch_status("nodes", node, {"status": {"conditions": [not_ready]}})
        taint = {"key": "node.kubernetes.io/out-of-service", "value": "nodeshutdown", "effect": "NoExecute"}
        await cluster.client().patch("nodes", node, {"spec": {"taints": [taint]}})
        async with asyncio.timeout(60):
            while not has_recovered(node, pods := await cluster.list("pods", namespace="default")):  # noqa: ASYNC110
                await asyncio.sleep(0.1)
        (count,) = re.findall("Orders so far: ([0-9]+)", await wait_page(session, url))
        others = sorted({pod["spec"]["nodeName"] for pod in pods})
        print(f"All pods run again, on {' and '.join(others)}. Orders that the shop still has: {count}")
    print("The cluster and all its processes have stopped.")


async def find_url(service: dict) -> str:
    """Returns the load balancer's URL. It has the Service's node port if this user may not listen on port 80."""
    address, port = service["status"]["loadBalancer"]["ingress"][0]["ip"], service["spec"]["ports"][0]
    try:
        _, connection = await asyncio.open_connection(address, port["port"])
        connection.close()
        return f"http://{address}"
    except ConnectionRefusedError:
        return f"http://{address}:{port['nodePort']}"


def main(runtime: str = "process") -> None:
    directories = ["/shop"]
    # A hostPath volume reaches the host only where the node has an extra mount, as with `apiserver up --extra-mount`.
    extra_mounts = [f"{HERE / 'services'}:/shop:ro", "/usr:/usr:ro"]
    try:
        cluster = AsyncLocalCluster(nodes=3, runtime=runtime, extra_mounts=extra_mounts)
    except ValueError as error:  # such as missing packages
        raise SystemExit(f"The demo cannot run here: {error}") from None
    if runtime == "cri":
        directories = [] if make_image() else [*directories, "/usr"]
    asyncio.run(run_demo(cluster, directories))


if __name__ == "__main__":
    main(*sys.argv[1:])
