"""Allocates and reserves ResourceClaims as the scheduler would, for tests that run without one."""

from __future__ import annotations

CLAIMS = "resource.k8s.io/v1/resourceclaims"
TEMPLATES = "resource.k8s.io/v1/resourceclaimtemplates"
DEVICES = {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "gpu.example.com"}}]}


async def add_template(world) -> None:
    metadata = {"name": "one-gpu", "namespace": "default"}
    spec = {"metadata": {"labels": {"team": "a"}}, "spec": {"devices": DEVICES}}
    await world.client.create(TEMPLATES, {"metadata": metadata, "spec": spec})


async def add_claim(world, name: str) -> None:
    await world.client.create(
        CLAIMS, {"metadata": {"name": name, "namespace": "default"}, "spec": {"devices": DEVICES}}
    )


async def allocate(world, claim_name: str, *pod_names: str, device: str = "gpu-0", tolerations: tuple = ()) -> None:
    """Allocates a device of node-0 and reserves the claim for these pods, in the order of kube-scheduler's writes."""
    claim = await world.one(CLAIMS, claim_name)
    claim["metadata"]["finalizers"] = ["resource.kubernetes.io/delete-protection"]
    claim = await world.client.update(CLAIMS, claim)
    result = {"request": "gpu", "driver": "gpu.example.com", "pool": "node-0", "device": device}
    if tolerations:
        result["tolerations"] = list(tolerations)
    pods = [await world.one("pods", name) for name in pod_names]
    users = [{"resource": "pods", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]} for pod in pods]
    claim["status"] = {"allocation": {"devices": {"results": [result]}}, "reservedFor": users}
    await world.client.update_status(CLAIMS, claim)
