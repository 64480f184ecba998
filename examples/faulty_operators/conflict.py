"""Fault "409": the operator takes a conflict as a sign that its work is done.

All Sites register in one ConfigMap. Status 409 means "already exists" for a create, but "not written" for an update. If
another client changes the ConfigMap at the same moment, the Site becomes ready without a route.
"""

from api import Api, Object, ignoring
from controller import choose, run


def faulty(api: Api, site: Object) -> None:
    if "status" not in site:
        with ignoring(409):  # the route already exists
            add_route(api, site["metadata"]["name"])
        api.set_phase(site, "Ready")


def corrected(api: Api, site: Object) -> None:
    """Lets the conflict fail the reconcile. The retry reads the ConfigMap again."""
    if "status" not in site:
        add_route(api, site["metadata"]["name"])
        api.set_phase(site, "Ready")


def add_route(api: Api, name: str) -> None:
    routes = api.ensure("configmaps", {"metadata": {"name": "routes"}})
    routes.setdefault("data", {})[name] = f"{name}.example.com"
    api.update("configmaps", routes)


if __name__ == "__main__":
    run(choose(faulty, corrected))
