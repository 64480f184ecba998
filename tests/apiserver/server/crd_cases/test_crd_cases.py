"""CRDs and custom resources get the responses that were recorded from kube-apiserver 1.34.3. See cases.py and record.py.

testdata/newer.txt lists the cases for which the default version differs, below their reasons.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterable
from pathlib import Path

import pytest

from apiserver.config import ApiServerConfig
from apiserver.features import DEFAULT_VERSION, KubernetesVersion
from apiserver.features.delays import DELAY_TABLES, DelayTable
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.server.crd_cases import cases
from tests.apiserver.server.crd_cases.player import Player
from tests.apiserver.servers import running
from tests.helpers.repetitions import integration_after
from tests.helpers.waiting import WAIT_S

FILES = sorted(cases.TESTDATA.glob("*.jsonl"))
NEWER = {line for line in (cases.TESTDATA / "newer.txt").read_text().splitlines() if line and not line.startswith("#")}


@pytest.fixture(autouse=True)
def without_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    """The cases delete hundreds of CRDs, one after the other."""
    monkeypatch.setitem(DELAY_TABLES, "fast", DelayTable())


async def play(version: KubernetesVersion, played: Iterable[cases.Case], known: Container[str] = ()) -> dict[str, str]:
    """Returns the differences by the names of their cases. It does not wait for the `known` ones to pass."""
    differences = {}
    config = ApiServerConfig(version=version)
    async with AsyncCluster(members=1) as store, running(ApiServer(config, store.client())) as server:
        player = Player(server.in_process_transport())
        for group in cases.by_crd(played):
            async with player.installed(group[0].get("crd")) as created:
                for case in group:
                    if difference := await player.compare(case, created, 0 if case["name"] in known else WAIT_S):
                        differences[case["name"]] = f"{case.get('question', '')}: {difference}"
    return differences


@pytest.mark.parametrize("file", integration_after(1, FILES), ids=lambda file: file.stem)
async def test_responses_are_those_of_kubernetes(file: Path):
    assert await play("1.34", cases.load(file)) == {}


@pytest.mark.integration
@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
async def test_the_default_version_differs_in_no_other_cases(file: Path):
    differences = await play(DEFAULT_VERSION, cases.load(file), NEWER)
    assert {name: text for name, text in differences.items() if name not in NEWER} == {}


@pytest.mark.integration
async def test_the_default_version_differs_in_the_listed_cases():
    listed = [case for file in FILES for case in cases.load(file) if case["name"] in NEWER]
    assert (await play(DEFAULT_VERSION, listed, NEWER)).keys() == NEWER


def test_case_names_are_unique():
    names = Counter(case["name"] for file in FILES for case in cases.load(file))
    assert [name for name, count in names.items() if count > 1] == []
