"""Fault "down": the operator cleans up when it sees a deletion.

If a Site is deleted while the operator is down, no event tells it so after the restart, and the Service remains.
"""

from api import Api, Object, ignoring
from controller import choose, run
from manifests import build_service


def faulty(api: Api, site: Object) -> None:
    if "status" not in site:
        api.ensure("services", build_service(site["metadata"]["name"]))
        api.set_phase(site, "Ready")


def delete_service(api: Api, name: str) -> None:
    with ignoring(404):
        api.delete("services", name)


def corrected(api: Api, site: Object) -> None:
    """Makes the Site the owner of the Service, which the garbage collector then deletes."""
    if "status" not in site:
        name, uid = site["metadata"]["name"], site["metadata"]["uid"]
        service = build_service(name)
        service["metadata"]["ownerReferences"] = [
            {"apiVersion": site["apiVersion"], "kind": site["kind"], "name": name, "uid": uid}
        ]
        api.ensure("services", service)
        api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(choose(faulty, corrected), on_delete=choose(delete_service, None))
