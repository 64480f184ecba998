"""Records the responses to testdata/cases.yaml: python -m tests.apiserver.features.record KUBECONFIG KUBECONFIG_WITH_GATES

It needs two new kube-apiservers 1.34 without a controller manager or a scheduler. The first has the default gates, and the
second also has those in ENABLED. It leaves its objects behind.
"""

from __future__ import annotations

import asyncio
import json
import re
import sys
from pathlib import Path
from typing import Any

import yaml

from apiserver.client import HttpTransport, Object, Transport, load_kubeconfig
from apiserver.objects.meta import merge_patch
from tests.apiserver.server.parity.api import Api

TESTDATA = Path(__file__).parent / "testdata"
ENABLED = """
    ClearingNominatedNodeNameAfterBinding ClusterTrustBundle ClusterTrustBundleProjection ContainerRestartRules
    DeploymentReplicaSetTerminatingReplicas DRAConsumableCapacity DRADeviceBindingConditions DRADeviceTaints
    DRAExtendedResource DRAPartitionableDevices EnvFiles HostnameOverride HPAConfigurableTolerance HPAScaleToZero ImageVolume
    MaxUnavailableStatefulSet MutableCSINodeAllocatableCount PodCertificateRequest PodTopologyLabelsAdmission
    RelaxedServiceNameValidation ResourceHealthStatus SELinuxMount StrictIPCIDRValidation
""".split()  # noqa: SIM905 - a list would take a line for each name
"""The gates that are disabled in 1.34, and enabled by default in a later version."""

_DETAILS = re.compile(r"(?<=Invalid value: )\{.*\}|\n.*", re.DOTALL)
"""Go structs and diffs in messages, which are not compared."""


def load(name: str) -> Any:
    return yaml.load((TESTDATA / name).read_text(), yaml.CSafeLoader)


async def run_cases(transport: Transport) -> dict[str, list[Object]]:
    """Returns the outcome of each step of each case."""
    api, file = Api(transport), load("cases.yaml")
    await api.call("POST", "/api/v1/namespaces", {"metadata": {"name": "gates"}})
    await api.call("POST", "/api/v1/namespaces/gates/serviceaccounts", {"metadata": {"name": "default"}})
    outcomes = {}
    for name, steps in file["cases"].items():
        collection, base = file["bases"][steps[0]["create"]]
        collection = ("/api/" if collection.startswith("v1/") else "/apis/") + collection
        outcomes[name] = [await _run_step(transport, collection, name, base, step) for step in steps]
    return outcomes


async def _run_step(transport: Transport, collection: str, name: str, base: Object, step: Object) -> Object:
    method, media, body = "POST", "application/json", step.get("body", {})
    if "create" in step:
        path, body = collection, merge_patch({**base, "metadata": {"name": name}}, body)
    elif "patch" in step:
        method, media, path = "PATCH", "application/merge-patch+json", f"{collection}/{name}/{step['patch']}"
    else:
        path = f"{collection}/{name}/{step['post']}"
    headers = [("Content-Type", media)]
    response = await transport.request(method, path.rstrip("/"), headers=headers, body=json.dumps(body).encode())
    outcome: Object = {"code": response.status}
    if response.status == 422:
        causes = json.loads(response.body)["details"]["causes"]
        outcome["causes"] = sorted({f"{each.get('field')}: {_DETAILS.sub('', each['message'])}" for each in causes})
    elif response.status < 300:
        stored = (await Api(transport).call("GET", f"{collection}/{name}")).body
        outcome |= {field: _find(stored, field) for field in step.get("show", ())}
        if "Warning" in response.headers:
            outcome["warnings"] = sorted(re.findall(r'299 - "((?:\\.|[^"])*)"', response.headers["Warning"]))
    return outcome


def _find(value: Any, path: str) -> Any:
    for step in path.split("."):
        value = value[int(step)] if isinstance(value, list) else (value or {}).get(step)
    return value


async def main(default: str, enabled: str) -> None:
    responses = {}
    for name, kubeconfig in (("default", default), ("enabled", enabled)):
        transport = HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))
        try:
            responses[name] = await run_cases(transport)
        finally:
            await transport.close()
    lines = [
        line
        for name, outcomes in responses.items()
        for line in (f"{name}:", *(f"  {case}: {json.dumps(steps)}" for case, steps in outcomes.items()))
    ]
    (TESTDATA / "responses.yaml").write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
