"""Warnings about dangling references and ineffective objects, and their absence for correct manifests."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path

from apiserver import AsyncLocalCluster
from apiserver.dashboard.events import stream_events
from apiserver.manifest_check.check import check_manifests
from apiserver.manifest_check.files import read_manifests
from apiserver.objects.kinds import catalog
from apiserver.objects.placement import REFERENCE_FIELDS
from kvcluster.support.timing.virtual_clock import VirtualClock
from tests.waiting import WAIT_S

DATA = Path(__file__).parent / "testdata"


def check(name: str, *questions: dict[str, str]) -> list[list[str]]:
    """Returns the lines of `apiserver try` for a file, and then those of `why` for each set of arguments."""
    clock = VirtualClock("manual")

    async def run() -> list[list[str]]:
        async with AsyncLocalCluster(nodes=2, time=clock) as cluster:
            await cluster.wait_ready()
            assert await cluster.objects.why() == ""
            findings = await check_manifests(cluster, read_manifests([DATA / name]).manifests)
            lines = [f"{each.problem}: {each.manifest.name}: {each.message}" for each in findings]
            return [lines, *[(await cluster.objects.why(**each)).splitlines() for each in questions]]

    with asyncio.Runner(loop_factory=clock.new_event_loop) as runner:
        return runner.run(run())


def test_each_mistake_gets_the_warning_in_its_comment():
    lines = (DATA / "dangling.yaml").read_text().splitlines()
    expected = [line.removeprefix("# ") for line in lines if line.startswith("# warning: ")]
    try_output, cluster, namespace, cron_job = check(
        "dangling.yaml", {}, {"namespace": "default"}, {"reference": "cronjob/nightly"}
    )
    assert sorted(try_output) == sorted(expected)
    assert set(expected) <= set(cluster)
    assert {line for line in expected if "rolebinding/read" in line or "statefulset/db" in line} <= set(namespace)
    assert cron_job == [line.replace(" cronjob/nightly:", "") for line in expected if "cronjob/nightly" in line]


def test_correct_manifests_get_no_warning():
    """In one namespace, the targets in others are unknown, not missing."""
    assert check("absent_by_design.yaml", {"namespace": "kube-system"}) == [[], []]


async def test_the_dashboard_warns_about_kinds_that_it_does_not_watch():
    wanted = {
        'warning: rolebinding/read: dangling reference in roleRef: role "raeder" not found',
        'warning: cronjob/nightly: dangling reference in configMapKeyRef: configmap "settings" has no key "levle"',
    }
    async with AsyncLocalCluster(nodes=0) as cluster:
        await cluster.objects.apply(DATA / "dangling.yaml")
        async with asyncio.timeout(WAIT_S), aclosing(stream_events(cluster.client())) as messages:
            async for message in messages:
                rows = message.get("problems", {}).get("rows", ())
                wanted -= {each["text"] for row in rows for each in row["objects"]}
                if not wanted:
                    break
    assert not wanted


def test_the_table_has_only_builtin_kinds():
    targets = {field.kind for fields in REFERENCE_FIELDS.values() for field in fields if field.kind}
    assert {*REFERENCE_FIELDS, *targets} <= {resource.kind for resource in catalog.resources()}
