"""Fault "kill": the operator takes its first write as proof of the second.

If it is killed between the two, it finds the Secret after the restart, and never creates the ConfigMap.
"""

from secrets import token_hex

from api import Api, Object
from controller import choose, run
from manifests import build_config, build_secret


def faulty(api: Api, site: Object) -> None:
    name = site["metadata"]["name"]
    if api.get("secrets", name) is None:  # a new Site
        api.create("secrets", build_secret(name, token_hex()))
        api.create("configmaps", build_config(site))
    api.set_phase(site, "Ready")


def corrected(api: Api, site: Object) -> None:
    """Checks each object by itself."""
    api.ensure("secrets", build_secret(site["metadata"]["name"], token_hex()))
    api.ensure("configmaps", build_config(site))
    api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(choose(faulty, corrected))
