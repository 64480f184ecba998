"""The generated module `api` at run time. tests/architecture/typing_mistakes.py checks its stub."""

from apiserver.client import discover, resource_name
from apiserver.objects import api


async def test_each_served_resource_has_a_constant_and_a_type(kube):
    constants = {resource_name(getattr(api, name)) for name in api.__all__ if name.isupper()}
    async with kube.client() as client:
        discovery = await discover(client)
    built_in = [resource for resource in discovery.resources if not resource.name.group.endswith("metrics.k8s.io")]

    assert len(built_in) > 60
    assert {resource.name for resource in built_in} <= constants
    assert {resource.kind for resource in built_in} <= set(api.__all__)
