"""The mutants that the examples lack. $MUTANT names one, and the argument is "faulty" or "corrected".

They import the modules of examples/faulty_operators.
"""

import os
import sys
import time

from api import Api, Object
from controller import cache, choose, run
from manifests import build_config, build_secret

IS_FAULTY = choose(True, False)


def loses_race() -> bool:
    """Returns True at every second call, counted over all runs."""
    with open(os.environ["RACES"], "a") as file:
        file.write("x")
        return file.tell() % 2 == 1


def exits_on_update(api: Api, site: Object) -> None:
    if IS_FAULTY and site["metadata"]["generation"] == 2:
        sys.exit(1)
    api.set_phase(site, "Ready")


def exits_once(api: Api, site: Object) -> None:
    if IS_FAULTY and site["metadata"]["generation"] == 2 and not os.path.exists(os.environ["RACES"]) and loses_race():
        sys.exit(1)
    api.set_phase(site, "Ready")


def needs_first_generation(api: Api, site: Object) -> None:
    if "status" not in site:
        time.sleep(0.2)  # an early step overtakes this reconcile
        site = api.get("sites", "blog")
        if not IS_FAULTY or site["metadata"]["generation"] == 1:
            api.ensure("configmaps", build_config(site))
    api.set_phase(site, "Ready")


def trusts_cache(api: Api, site: Object) -> None:
    if "status" not in site:
        api.ensure("secrets", build_secret("blog", "password"))
        time.sleep(0.2)  # enough for a cache that is not stale
        exists = "blog" in cache["secrets"] if IS_FAULTY else api.get("secrets", "blog")
        if exists:
            api.ensure("configmaps", build_config(site))
    api.set_phase(site, "Ready")


def recovers_by_chance(api: Api, site: Object) -> None:
    if "status" not in site:
        was_interrupted = api.get("secrets", "blog") and not api.get("configmaps", "blog")
        if not (IS_FAULTY and was_interrupted and loses_race()):
            api.ensure("secrets", build_secret("blog", "password"))
            api.ensure("configmaps", build_config(site))
    api.set_phase(site, "Ready")


def ignores_updates(api: Api, site: Object) -> None:
    """Only `spec.text` has an effect."""
    config = {"metadata": {"name": "blog"}, "data": {"text": site["spec"]["text"]}}
    if api.ensure("configmaps", config)["data"] != config["data"] and not IS_FAULTY:
        api.update("configmaps", config)


if __name__ == "__main__":
    run(globals()[os.environ["MUTANT"]], watch=["secrets"])
