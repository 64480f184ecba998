"""Every change of a Service's type, by every verb, gets the response that was recorded from kube-apiserver 1.34.3."""

from __future__ import annotations

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.differential import recordings
from tests.apiserver.differential.services.run import TESTDATA, replay
from tests.apiserver.differential.services.scenarios import Step
from tests.apiserver.differential.services.session import NETWORKS, play
from tests.apiserver.servers import running


@pytest.mark.integration
@pytest.mark.parametrize("cluster", NETWORKS)
async def test_changes_of_a_service_get_the_recorded_responses(cluster: str):
    differences = await replay(cluster, recordings.load(TESTDATA / f"{cluster}.jsonl.xz"))
    assert not differences, "\n".join(differences)


PORTS = {"ports": [{"port": 53}], "selector": {"app": "a"}}
EXTERNAL = {"type": "ExternalName", "externalName": "example.com"}
HEADLESS = {"clusterIP": "None", "ipFamilies": ["IPv6"], "ipFamilyPolicy": "PreferDualStack"}


@pytest.mark.parametrize(
    ("changes", "error"),
    [
        pytest.param(
            [Step("replace", EXTERNAL | {"clusterIP": "None"}, {}), Step("merge patch", EXTERNAL, {})],
            "spec.clusterIPs: Forbidden: may not be set for ExternalName services",
            id="an unchanged ExternalName with a cluster IP",
        ),
        pytest.param(
            [Step("merge patch", HEADLESS, {})],
            'spec.ipFamilies[0]: Invalid value: ["None","-2"]: may not change once set',
            id="None beside an address is not headless",
        ),
    ],
)
async def test_rare_changes_that_the_sample_lacks_are_rejected(changes: list[Step], error: str):
    config = ApiServerConfig(version="1.34", service_networks=NETWORKS["dual-stack"])
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        responses = await play(server.in_process_transport(), [Step("create", PORTS, {}), *changes])
    assert error in responses[-1]["errors"]
