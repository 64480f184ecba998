"""Fault "stale-restart": the operator deletes by name what it has seen in its cache.

It replaces a pod whose image is outdated. After a restart, a lagging API server may show it the old pod once more. The
operator then deletes the new pod, which has the same name.
"""

from collections.abc import Callable
from functools import partial

from api import Api, Object, ignoring
from controller import cache, choose, run
from manifests import build_pod


def faulty(api: Api, pod: Object) -> None:
    with ignoring(404):
        api.delete("pods", pod["metadata"]["name"])


def corrected(api: Api, pod: Object) -> None:
    """Names the UID, so that the API server rejects the deletion of any other pod."""
    with ignoring(404, 409):
        api.delete("pods", pod["metadata"]["name"], uid=pod["metadata"]["uid"])


def reconcile(api: Api, site: Object, delete: Callable[[Api, Object], None]) -> None:
    name = site["metadata"]["name"]
    pod = cache["pods"].get(name)
    if pod is None:
        api.ensure("pods", build_pod(site, name=name))
    elif pod["spec"]["containers"][0]["image"] == site["spec"]["image"]:
        api.set_phase(site, "Ready")
    elif "deletionTimestamp" not in pod["metadata"]:
        delete(api, pod)


if __name__ == "__main__":
    run(partial(reconcile, delete=choose(faulty, corrected)), watch=["pods"])
