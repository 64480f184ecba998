"""Fault "stale-cache": the operator counts pods in a cache that does not show its own write yet.

It creates a second pod, and deletes one when the cache has caught up. The end state is right, but two servers have run at
once. Only the number of creates and deletes shows this bug. It is a warning, and an alarm with `strict=True`.
"""

from api import Api, Object, ignoring
from controller import cache, choose, run, site_of
from manifests import build_pod


def faulty(api: Api, site: Object) -> None:
    name = site["metadata"]["name"]
    pods = sorted(pod_name for pod_name, pod in cache["pods"].copy().items() if site_of(pod) == name)
    if not pods:
        api.create("pods", build_pod(site, generateName=f"{name}-"))
    for surplus in pods[1:]:
        with ignoring(404):
            api.delete("pods", surplus)
    api.set_phase(site, "Ready")


def corrected(api: Api, site: Object) -> None:
    """Uses a fixed name, so that the API server rejects a second pod."""
    pod_name = f"{site['metadata']['name']}-0"
    if pod_name not in cache["pods"]:
        with ignoring(409):
            api.create("pods", build_pod(site, name=pod_name))
    api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(choose(faulty, corrected), watch=["pods"])
