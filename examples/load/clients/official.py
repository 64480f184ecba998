"""Keeps all pods in a dict, with the official Python client: a list, and then a watch from the list's revision."""

from kubernetes import client, config, watch

config.load_kube_config()
api = client.CoreV1Api()
listed = api.list_pod_for_all_namespaces()
pods = {pod.metadata.uid: pod for pod in listed.items}
revision = listed.metadata.resource_version
del listed

for event in watch.Watch().stream(api.list_pod_for_all_namespaces, resource_version=revision):
    pod = event["object"]
    if event["type"] == "DELETED":
        del pods[pod.metadata.uid]
    else:
        pods[pod.metadata.uid] = pod
