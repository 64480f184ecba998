"""Fault "expired": a handwritten watch loop continues from the present after its watch has expired.

The events in between are lost, so a Site that was created meanwhile is never served. Both forms exit after an error, and
rely on being restarted.
"""

from api import Api, Object
from controller import choose
from manifests import build_config


def faulty(api: Api) -> None:
    sites, version = api.list("sites")
    for site in sites:
        serve(api, site)
    while True:
        serve_new_sites(api, version)
        _, version = api.list("sites")  # the old resourceVersion has expired


def corrected(api: Api) -> None:
    """Handles the objects of every list, and not only those of the first."""
    while True:
        sites, version = api.list("sites")
        for site in sites:
            serve(api, site)
        serve_new_sites(api, version)


def serve_new_sites(api: Api, version: str) -> None:
    for event, site in api.watch("sites", version):
        if event == "ADDED":
            serve(api, site)


def serve(api: Api, site: Object) -> None:
    api.ensure("configmaps", build_config(site))
    api.set_phase(site, "Ready")


if __name__ == "__main__":
    choose(faulty, corrected)(Api())
