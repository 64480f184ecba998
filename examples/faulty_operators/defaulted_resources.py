"""Property "convergence": the operator replaces a pod whose resources differ from those that the Site asks for.

In a namespace with a LimitRange, such as that of limit-range.yaml, admission adds default resources to each new pod. So the pod
always differs, and the operator replaces it forever.
"""

from api import Api, Object
from controller import choose, run
from manifests import build_pod


def faulty(stored: Object, desired: Object) -> bool:
    """Returns whether a container is outdated. It takes each default for a difference."""
    return stored["image"] != desired["image"] or stored["resources"] != desired["resources"]


def corrected(stored: Object, desired: Object) -> bool:
    """Returns whether a container is outdated. It compares only the values that the operator has set."""
    for section, quantities in desired["resources"].items():
        for resource, quantity in quantities.items():
            if stored["resources"].get(section, {}).get(resource) != quantity:
                return True
    return stored["image"] != desired["image"]


def reconcile(api: Api, site: Object) -> None:
    name = site["metadata"]["name"]
    pod = build_pod(site, name=name)
    [desired] = pod["spec"]["containers"]
    desired["resources"] = {"requests": {"cpu": "100m"}}

    [stored] = api.ensure("pods", pod)["spec"]["containers"]
    is_outdated = choose(faulty, corrected)
    if is_outdated(stored, desired):
        api.delete("pods", name)  # the deletion causes the next reconcile, which creates the pod again
    api.set_phase(site, "Ready")


if __name__ == "__main__":
    run(reconcile, watch=["pods"])
