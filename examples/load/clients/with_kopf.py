"""Keeps all pods in a dict, with kopf: `kopf run --all-namespaces --standalone --quiet with_kopf.py`."""

import kopf

pods = {}


@kopf.on.event("", "v1", "pods")
async def remember(event, uid, **_):
    if event["type"] == "DELETED":
        del pods[uid]
    else:
        pods[uid] = event["object"]
