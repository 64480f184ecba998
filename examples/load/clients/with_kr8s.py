"""Keeps all pods in a dict, with kr8s. Its watch begins with an event for each pod that exists."""

import asyncio

import kr8s.asyncio


async def main():
    pods = {}
    async for event_type, pod in kr8s.asyncio.watch("pods", namespace=kr8s.ALL):
        if event_type == "DELETED":
            del pods[pod.metadata.uid]
        else:
            pods[pod.metadata.uid] = pod


asyncio.run(main())
