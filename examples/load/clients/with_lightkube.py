"""Keeps all pods in a dict, with lightkube. Its watch begins with an event for each pod that exists."""

from lightkube import ALL_NS, Client
from lightkube.resources.core_v1 import Pod

pods = {}
for event_type, pod in Client().watch(Pod, namespace=ALL_NS):
    if event_type == "DELETED":
        del pods[pod.metadata.uid]
    else:
        pods[pod.metadata.uid] = pod
