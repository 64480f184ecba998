"""Small operators on which `explore` has once given a wrong result. The argument names one."""

import asyncio
import os
import sys
from contextlib import suppress

from apiserver import StatusError
from apiserver.client import Client, HttpTransport, load_kubeconfig

CLAIMS = "example.com/v1/claims"


async def watch_app(api: Client):
    async with await api.watch("configmaps", "default", field_selector="metadata.name=app") as events:
        async for event in events:
            yield event


async def apply_secret(api: Client, name: str, **metadata: object) -> None:
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": "default", **metadata}}
    await api.apply("secrets", secret, field_manager="operator")


def build_owner(obj: dict, api_version: str, kind: str) -> list[dict]:
    return [{"apiVersion": api_version, "kind": kind, "name": obj["metadata"]["name"], "uid": obj["metadata"]["uid"]}]


async def denied_read(api: Client) -> None:
    """Correct. Like kopf with only a Role, it retries a list of namespaces before it begins to work."""
    for backoff_s in (1, 1, 2, 3, 5, 8, 13):
        with suppress(StatusError):
            await api.list("namespaces")
            break
        await asyncio.sleep(backoff_s)
    async for _ in watch_app(api):
        await apply_secret(api, "app")


async def denied_read_in_reconcile(api: Client) -> None:
    """Correct. It watches at once, and retries that list in its first reconcile."""
    backoffs_s = [8, 4, 2, 1]
    async for _ in watch_app(api):
        while backoffs_s:
            with suppress(StatusError):
                await api.list("namespaces")
            await asyncio.sleep(backoffs_s.pop())
        await apply_secret(api, "app")


async def autoscaler(api: Client) -> None:
    """Correct. It retries after 20 s, which is longer than the period of the cluster's own autoscaler."""
    labels = {"app": "app"}
    pod = {"containers": [{"name": "web", "image": "nginx", "resources": {"requests": {"cpu": "100m"}}}]}
    target = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "app"}
    template = {"metadata": {"labels": labels}, "spec": pod}
    wanted = {
        "apps/v1/deployments": {"spec": {"selector": {"matchLabels": labels}, "template": template}},
        "autoscaling/v2/horizontalpodautoscalers": {"spec": {"scaleTargetRef": target, "maxReplicas": 3}},
        "secrets": {},
    }
    async for _ in watch_app(api):
        for resource, fields in wanted.items():
            while True:
                try:
                    await api.create(resource, {"metadata": {"name": "app"}, **fields}, "default")
                    break
                except StatusError as error:
                    if error.reason == "AlreadyExists":
                        break
                    await asyncio.sleep(20)


async def provider(api: Client) -> None:
    """Correct. It does nothing for a Claim whose provider, a ConfigMap, does not exist."""
    async with await api.watch(CLAIMS, "default") as events:
        async for _ in events:
            await asyncio.sleep(0.5)
            providers = [item["metadata"]["name"] for item in (await api.list("configmaps", "default"))["items"]]
            for claim in (await api.list(CLAIMS, "default"))["items"]:
                if claim["spec"]["provider"]["name"] in providers:
                    await apply_secret(api, "one", ownerReferences=build_owner(claim, "example.com/v1", "Claim"))


async def slow_reconcile(api: Client) -> None:
    """Correct. It waits for 3 s before it acts, so that its references are long."""
    while True:
        with suppress(StatusError):
            async for _ in watch_app(api):
                await asyncio.sleep(3)
                for app in (await api.list("configmaps", "default", field_selector="metadata.name=app"))["items"]:
                    await apply_secret(api, "app", ownerReferences=build_owner(app, "v1", "ConfigMap"))


async def stale_message(api: Client) -> None:
    """Faulty. It copies a field of the spec into `status.message` only once."""
    async with await api.watch(CLAIMS, "default") as events:
        async for event in events:
            if event.type != "DELETED" and "status" not in event.object:
                status = {"message": event.object["spec"]["greeting"]}
                await api.patch(
                    CLAIMS, event.object["metadata"]["name"], {"status": status}, "default", subresource="status"
                )


async def retry_from_start(api: Client) -> None:
    """Faulty. Its retry fails on the object that the first attempt has created, between many other requests."""
    async for event in watch_app(api):
        for _ in range(2 if event.type == "ADDED" else 0):
            try:
                for resource in ("serviceaccounts", "secrets"):
                    await api.create(resource, {"metadata": {"name": "app"}}, "default")
                break
            except StatusError:
                for number in range(7):
                    await api.patch("configmaps", "app", {"data": {"progress": str(number)}}, "default")
                await api.patch("configmaps", "app", {"data": None}, "default")


async def main() -> None:
    async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(os.environ["KUBECONFIG"]))) as api:
        await globals()[sys.argv[1]](api)


if __name__ == "__main__":
    asyncio.run(main())
