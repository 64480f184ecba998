"""CRDs and custom resources get the responses that were recorded from kube-apiserver 1.34.3. See cases.py and record.py.

testdata/differences.txt lists the cases that differ, below their reasons. `pytest --rewrite` removes those that now pass.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.server.crd_cases import cases
from tests.apiserver.server.crd_cases.player import Player
from tests.apiserver.servers import running
from tests.waiting import WAIT_S

FILES = sorted(cases.TESTDATA.glob("*.jsonl"))
DIFFERENCES = cases.TESTDATA / "differences.txt"


def known_differences() -> set[str]:
    return {line for line in DIFFERENCES.read_text().splitlines() if line and not line.startswith("#")}


def forget_differences(names: set[str]) -> None:
    DIFFERENCES.write_text("".join(f"{line}\n" for line in DIFFERENCES.read_text().splitlines() if line not in names))


@pytest.fixture
async def player() -> AsyncIterator[Player]:
    async with AsyncCluster(members=1) as store, running(ApiServer(ApiServerConfig(), store.client())) as server:
        yield Player(server.in_process_transport())


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
async def test_responses_are_those_of_kubernetes(player: Player, file: Path, request: pytest.FixtureRequest):
    known, unexplained, fixed = known_differences(), [], set()
    for group in cases.by_crd(cases.load(file)):
        async with player.installed(group[0].get("crd")) as created:
            for case in group:
                name = case["name"]
                difference = await player.compare(case, created, 0 if name in known else WAIT_S)
                if difference and name not in known:
                    unexplained.append(f"{name}: {case.get('question', '')}: {difference}")
                elif not difference and name in known:
                    fixed.add(name)
    if request.config.getoption("--rewrite"):
        forget_differences(fixed)
        fixed.clear()
    assert not unexplained, "\n".join(unexplained)
    assert not fixed, f"these cases pass now; --rewrite removes them from {DIFFERENCES.name}: {sorted(fixed)}"


def test_case_names_are_unique_and_include_the_known_differences():
    names = Counter(case["name"] for file in FILES for case in cases.load(file))
    assert [name for name, count in names.items() if count > 1] == []
    assert known_differences() <= names.keys()
