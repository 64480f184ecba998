"""Fault "429": the operator takes every 4xx status for a mistake of the user.

It does not retry a Site whose objects are invalid. One throttled request therefore fails a valid Site for good.
"""

from collections.abc import Callable
from functools import partial

from api import Api, ApiError, Object
from controller import choose, run
from manifests import build_config


def faulty(error: ApiError) -> bool:
    return 400 <= error.code < 500


def corrected(error: ApiError) -> bool:
    """Gives up only if the object itself is invalid."""
    return error.code in (400, 422)


def reconcile(api: Api, site: Object, is_permanent: Callable[[ApiError], bool]) -> None:
    if site.get("status", {}).get("observedGeneration") == site["metadata"]["generation"]:
        return
    try:
        api.ensure("configmaps", build_config(site))
    except ApiError as error:
        if not is_permanent(error):
            raise
        api.set_phase(site, "Failed")
    else:
        api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(partial(reconcile, is_permanent=choose(faulty, corrected)))
