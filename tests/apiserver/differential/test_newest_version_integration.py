"""Our default version behaves as Kubernetes 1.37 did, in a small recording of each generator.

The recordings are of 1.37.0-rc.1 with nine more commits. To make one anew, put the programs of 1.37 on the PATH, and let the
generator's run.py save to the file.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from apiserver import ApiServerConfig
from apiserver.server import ApiServer
from kvcluster import AsyncCluster
from tests.apiserver.differential import recordings
from tests.apiserver.differential.histories.replay import replay as replay_histories
from tests.apiserver.differential.kinds.run import replay_file
from tests.apiserver.differential.request_heads import run as request_heads
from tests.apiserver.differential.scheduler.replay import replay as replay_decisions
from tests.apiserver.differential.scheduler_extenders.player import replay as replay_extenders
from tests.apiserver.differential.scheduler_queue.player import replay as replay_queue
from tests.apiserver.differential.services import run as services
from tests.apiserver.differential.services.session import NETWORKS
from tests.apiserver.differential.versions import comparing
from tests.apiserver.differential.webhooks.comparison import Report
from tests.apiserver.differential.webhooks.endpoint import serve_webhooks
from tests.apiserver.differential.webhooks.player import Player
from tests.apiserver.servers import running

VERSION = "1.37"


@contextmanager
def recorded(generator: str, name: str = "sample") -> Iterator[Path]:
    """Yields the path of a recording. Inside the block, our side has its version."""
    with comparing(VERSION):
        path = recordings.sample_path(Path(__file__).parent / generator / "testdata", name)
        assert recordings.version_of(path) == VERSION
        assert next(recordings.load(path))
        yield path


def test_built_in_kinds():
    with recorded("kinds") as path:
        comparison = replay_file(path)
    assert not comparison.findings, "\n".join(comparison.report(400))
    assert comparison.requests > 2000


async def test_mistaken_requests():
    with recorded("request_heads") as path:
        assert not request_heads.list_failures(await request_heads.replay(request_heads.load(path), "http1"))


@pytest.mark.parametrize("cluster", NETWORKS)
async def test_changes_of_services(cluster: str):
    with recorded("services", cluster) as path:
        assert not await services.replay(cluster, recordings.load(path))


async def test_webhooks():
    report = Report()
    async with (
        AsyncCluster(members=1) as store,
        running(ApiServer(ApiServerConfig(version=VERSION), store.client())) as server,
        serve_webhooks() as endpoint,
    ):
        player = Player(server.in_process_transport(), endpoint)
        await player.start()
        with recorded("webhooks") as path:
            for scenario in recordings.load(path):
                report.add(scenario, await player.play(scenario))
    assert not report.differences, str(report)


def test_the_scheduling_queue():
    with recorded("scheduler_queue") as path:
        for recording in recordings.load(path):
            assert not replay_queue(recording)


async def test_scheduler_extenders():
    with recorded("scheduler_extenders") as path:
        for recording in recordings.load(path):
            assert not await replay_extenders(recording)


def test_histories_of_workloads():
    with recorded("histories") as path:
        assert [str(outcome) for outcome in replay_histories(list(recordings.load(path))) if outcome.differences] == []


def test_scheduling_decisions():
    with recorded("scheduler") as path:
        assert [str(each) for recording in recordings.load(path) for each in replay_decisions(recording)] == []
