"""Generated webhooks get the same reviews from our server as they got from kube-apiserver 1.34, in a recorded sample.

`make differential` compares many more cases, and run.py says how to record the sample anew.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from itertools import islice
from pathlib import Path

import pytest

from apiserver.config import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.differential import recordings
from tests.apiserver.differential.webhooks.comparison import Report, compare
from tests.apiserver.differential.webhooks.endpoint import serve_webhooks
from tests.apiserver.differential.webhooks.player import Player
from tests.apiserver.differential.webhooks.scenarios import generate
from tests.apiserver.servers import running
from tests.helpers.repetitions import slow_after

SAMPLE = Path(__file__).parent / "testdata" / "sample.jsonl.xz"


@pytest.fixture
async def player() -> AsyncIterator[Player]:
    async with (
        AsyncCluster(members=1) as store,
        running(ApiServer(ApiServerConfig(version="1.34"), store.client())) as server,
        serve_webhooks() as endpoint,
    ):
        player = Player(server.in_process_transport(), endpoint)
        await player.start()
        yield player


def test_a_seed_determines_its_scenario():
    assert generate("1") == generate("1") != generate("2")


@pytest.mark.integration
@pytest.mark.parametrize("scenarios", slow_after(1, [10, 20]))
async def test_reviews_responses_and_stored_objects_equal_those_of_kube_apiserver(player: Player, scenarios: int):
    report = Report()
    for scenario in islice(recordings.load(SAMPLE), scenarios):
        report.add(scenario, await player.play(scenario))
    assert not report.differences, str(report)
    assert report.reviews > report.codes.total() > 0


@pytest.mark.integration
async def test_a_difference_in_a_review_is_found(player: Player):
    scenario, report = next(recordings.load(SAMPLE)), Report()
    review = next(review for outcome in scenario["outcomes"] for review in outcome["reviews"])
    review["request"]["name"] = "planted"
    report.add(scenario, await player.play(scenario))
    assert list(report.differences) == [".reviews.request.name"]


@pytest.mark.parametrize(
    ("url", "code", "replicas", "our_time", "is_explained"),
    [
        ("/o/scale?", 200, 1, {}, True),
        ("/o/scale?", 200, 2, {}, False),
        ("/o/scale?", 403, 1, {}, False),
        ("/o/scale?", 200, 1, {"time": "another"}, False),
        ("/o/scale?dryRun=All", 200, 1, {}, False),
        ("/o?", 200, 1, {}, False),
    ],
)
def test_only_a_scale_that_keeps_the_replicas_explains_a_missing_time(url, code, replicas, our_time, is_explained):
    def outcome(count, **time):
        entries = [{"fieldsV1": {"f:spec": {"f:replicas": {}}}, **time}, {"fieldsV1": {"f:status": {}}}]
        stored = {"metadata": {"managedFields": entries}, "spec": {"replicas": count}}
        return {"reviews": [], "response": {"code": code}, "stored": stored}

    first = outcome(1, time="$TIME")
    scenario = {"seed": "1", "cases": [{}, {"url": url}], "outcomes": [first, outcome(replicas, time="$TIME")]}
    report = Report()
    report.add(scenario, [first, outcome(replicas, **our_time)])
    assert bool(report.differences) != is_explained


def test_only_a_deleted_namespace_may_have_its_finalizers_in_another_order():
    def outcome(finalizers, **metadata):
        stored = {"kind": "Namespace", "metadata": {"finalizers": finalizers, **metadata}}
        return {"reviews": [], "response": {"code": 200}, "stored": stored}

    assert compare(outcome(["a", "b"]), outcome(["b", "a"]))
    assert not compare(outcome(["a", "b"], deletionTimestamp="$TIME"), outcome(["b", "a"], deletionTimestamp="$TIME"))
