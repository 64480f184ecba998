"""Every change of a Service's type, by every verb, gets the response that was recorded from kube-apiserver 1.34.3."""

from __future__ import annotations

import pytest

from tests.apiserver.differential import recordings
from tests.apiserver.differential.services.run import TESTDATA, replay
from tests.apiserver.differential.services.session import NETWORKS
from tests.repetitions import integration_after


@pytest.mark.parametrize("cluster", integration_after(1, NETWORKS))
async def test_changes_of_a_service_get_the_recorded_responses(cluster: str):
    differences = await replay(cluster, recordings.load(TESTDATA / f"{cluster}.jsonl.xz"))
    assert not differences, "\n".join(differences)
