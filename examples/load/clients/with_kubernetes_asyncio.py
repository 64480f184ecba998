"""Keeps all pods in a dict, with kubernetes_asyncio: a list, and then a watch from the list's revision."""

import asyncio

from kubernetes_asyncio import client, config, watch


async def main():
    await config.load_kube_config()
    async with client.ApiClient() as connection:
        api = client.CoreV1Api(connection)
        listed = await api.list_pod_for_all_namespaces()
        pods = {pod.metadata.uid: pod for pod in listed.items}
        revision = listed.metadata.resource_version
        del listed

        async for event in watch.Watch().stream(api.list_pod_for_all_namespaces, resource_version=revision):
            pod = event["object"]
            if event["type"] == "DELETED":
                del pods[pod.metadata.uid]
            else:
                pods[pod.metadata.uid] = pod


asyncio.run(main())
