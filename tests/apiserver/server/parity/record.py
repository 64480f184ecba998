"""Records the tables in testdata: python -m tests.apiserver.server.parity.record KUBECONFIG

It needs a new kube-apiserver without a controller manager or a scheduler, which would change the samples. It leaves its objects
behind. Resources that this server does not serve are not recorded.

Version 1.34 needs --feature-gates that enable `GATES`.
"""

from __future__ import annotations

import asyncio
import sys

from apiserver.client import HttpTransport, load_kubeconfig
from tests.apiserver.server.parity import routes, subresources
from tests.apiserver.server.parity.api import Api, group_path

GATES = (
    "ClearingNominatedNodeNameAfterBinding", "DeploymentReplicaSetTerminatingReplicas", "DRAConsumableCapacity",
    "DRADeviceBindingConditions", "DRAExtendedResource", "PodTopologyLabelsAdmission",
)  # fmt: skip
"""The gates that the recorded server had enabled, because later versions enable them by default."""


async def _served(api: Api, resource: str) -> set[str]:
    """The names that discovery has for the group version of a resource, such as "pods" and "pods/log"."""
    discovery = await api.call("GET", group_path(resource.rpartition("/")[0]))
    return {each["name"] for each in discovery.body.get("resources", ())}


async def record(api: Api) -> None:
    version = (await api.must("GET", "/version"))["gitVersion"]
    await api.prepare()
    tables = {}
    for resource, names in routes.resources().items():
        if resource.rpartition("/")[2] in await _served(api, resource):
            tables[resource] = await routes.probe(api, resource, names)
    routes.save(tables, version)
    subresources.save({name: await subresources.Prober(api, name).probe() for name in subresources.SAMPLES}, version)


async def main(kubeconfig: str) -> None:
    transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
    try:
        await record(Api(transport))
    finally:
        await transport.close()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
