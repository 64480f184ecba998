"""The servers' /metrics during a run, and their plots."""

from __future__ import annotations

import asyncio

import pytest

from kvcluster import AsyncCluster
from kvcluster.bench import LoadError, Plan, Result, ServerMetrics, TimelineRow, server_metrics
from kvcluster.bench.report import build_html, build_text
from kvcluster.bench.server_metrics import MetricsScraper, ReadMetrics, etcd_sources

API_SERVER = """\
# TYPE process_cpu_seconds_total counter
process_cpu_seconds_total {cpu_s}
process_resident_memory_bytes 2.5e+08
process_resident_memory_bytes_of_another_metric 7
apiserver_current_inflight_requests{{request_kind="mutating"}} 1
"""
TERMINATED = 'apiserver_terminated_watchers_total{{group="",resource="{}"}} {}\n'


@pytest.fixture(autouse=True)
def short_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server_metrics, "INTERVAL_S", 0.001)
    monkeypatch.setattr(server_metrics, "MAX_BUSY_SHARE", 1.0)


async def scrape(read: ReadMetrics, times: int) -> ServerMetrics:
    """Lets a scraper read a server so many times. The last reading is the one at the end of the run."""
    remaining = iter(range(max(times - 1, 1)))
    finished = asyncio.Event()

    async def read_counted() -> str:
        if next(remaining, None) is None and not finished.is_set():
            finished.set()
            await asyncio.Event().wait()
        return await read()

    async with MetricsScraper({"server": read_counted}) as scraper:
        if times > 1:
            await finished.wait()
    return scraper.results(begun_s=0.0)[0]


async def test_counters_become_increases_and_survive_a_restart():
    responses = [
        API_SERVER.format(cpu_s=10),
        API_SERVER.format(cpu_s=10),
        API_SERVER.format(cpu_s=11) + TERMINATED.format("pods", 2) + TERMINATED.format("nodes", 1),
        API_SERVER.format(cpu_s=1),
        API_SERVER.format(cpu_s=1) + TERMINATED.format("pods", 4),
    ]

    async def read() -> str:
        return responses.pop(0)

    metrics = await scrape(read, 5)
    assert [sample.terminated_watchers for sample in metrics.samples] == [0, 3, 3, 7]
    idle, busy, restarted, _ = (sample.cpu_cores for sample in metrics.samples)
    assert (idle, restarted) == (0, None) and busy
    assert {(sample.rss_mb, sample.slow_watchers) for sample in metrics.samples} == {(250, None)}
    result = Result(plan=Plan(workload="put"), timeline=[TimelineRow(ops=1)], server_metrics=[metrics])
    assert "250 MB resident, 7 terminated watchers" in build_text(result)
    page = build_html(result)
    assert all(title in page for title in ("server CPU", "server memory", "terminated watchers"))
    assert "slow watchers" not in page


async def test_the_last_reading_has_the_counters_but_no_cpu_rate_for_a_short_interval(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(server_metrics, "INTERVAL_S", 3600)
    response = API_SERVER.format(cpu_s=10)

    async def read() -> str:
        return response

    async with MetricsScraper({"server": read}) as scraper:
        response = API_SERVER.format(cpu_s=10.01) + TERMINATED.format("pods", 36)
    (sample,) = scraper.results(begun_s=0.0)[0].samples
    assert (sample.terminated_watchers, sample.cpu_cores) == (36, None)


async def test_a_member_reports_its_slow_watchers():
    async with AsyncCluster(members=1) as cluster:
        (read,) = etcd_sources(Plan(workload="put", endpoints=[await cluster.listen()])).values()
        metrics = await scrape(read, 2)
    assert metrics.error is None
    assert [(sample.slow_watchers, sample.terminated_watchers) for sample in metrics.samples] == [(0, None)]


async def test_a_server_without_metrics_is_named_in_the_report():
    async def read() -> str:
        raise LoadError("HTTP status 403")

    result = Result(plan=Plan(workload="put"), server_metrics=[await scrape(read, 1)])
    assert "/metrics of server could not be read: HTTP status 403" in build_text(result)
