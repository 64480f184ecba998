"""Fault "500": the cleanup takes every error for "already deleted".

After a server error, the operator removes its finalizer although the ConfigMap still exists. Nothing deletes it later.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

from api import Api, ApiError, Object, ignoring
from controller import choose, run
from manifests import build_config

FINALIZER = "example.com/cleanup"


def faulty(api: Api, name: str) -> None:
    with suppress(ApiError):  # an earlier attempt may have deleted it
        api.delete("configmaps", name)


def corrected(api: Api, name: str) -> None:
    """Ignores only 404. After any other error, the finalizer stays and the loop retries."""
    with ignoring(404):
        api.delete("configmaps", name)


def reconcile(api: Api, site: Object, clean_up: Callable[[Api, str], None]) -> None:
    metadata = site["metadata"]
    finalizers = metadata.setdefault("finalizers", [])
    if "deletionTimestamp" not in metadata:
        if FINALIZER not in finalizers:
            finalizers.append(FINALIZER)
            api.update("sites", site)
        api.ensure("configmaps", build_config(site))
        api.set_phase(site, "Ready")
    elif FINALIZER in finalizers:
        clean_up(api, metadata["name"])
        finalizers.remove(FINALIZER)
        api.update("sites", site)


if __name__ == "__main__":
    run(partial(reconcile, clean_up=choose(faulty, corrected)))
