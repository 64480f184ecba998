"""Generates CronJobs with gaps since their last run, and records what a real control plane does when they are resumed.

    python -m tests.decisions.cron_cases KUBECONFIG LOG [SEED]
    make decisions RECORD=KUBECONFIG MANAGER_LOG=LOG          with all other decisions

LOG is the log of a kube-controller-manager on this host, which runs with --vmodule=cronjob_controllerv2=4. Only that log
shows when a CronJob is requeued. No nodes are needed. It takes about two minutes.

The real clock cannot be set. Clock changes are reached through a lastScheduleTime near them, in the past or in the future.
"""

from __future__ import annotations

import asyncio
import json
import math
import random
import re
import sys
import time
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO
from zoneinfo import ZoneInfo

from apiserver.client import Client, HttpTransport, Object, load_kubeconfig, reference_to
from apiserver.controllers.job.cron_job import NEXT_DELTA_S, SCHEDULED_AT
from apiserver.controllers.workload.ownership import controller_reference
from apiserver.errors import StatusError
from apiserver.objects.api import CRON_JOBS, JOBS
from apiserver.objects.meta import format_time
from apiserver.objects.meta.values.times import parse_duration
from tests.decisions.player import Player
from tests.decisions.time_zones import record_zones

RECORDED = Path(__file__).parent / "cron_jobs.jsonl"
"""The version, and then a line for each case, with its outcome."""
HOUR_S = 3600
DAY_S = 24 * HOUR_S
SPEC_FIELDS = ("schedule", "timeZone", "startingDeadlineSeconds", "concurrencyPolicy")
JOB_SPEC = {
    "suspend": True,
    "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}},
}
RACY_REASONS = ("UnexpectedJob", "MissingJob")
"""Events that depend on whether the controller sees a Job before or after the status that lists it."""
CHANGING_ZONES = (
    "America/New_York", "Europe/Berlin", "America/Santiago", "America/Havana", "Africa/Cairo", "Australia/Lord_Howe",
)  # fmt: skip
"""Their clocks change at night, at midnight, or by half an hour."""
ZONES = ("Etc/UTC", "Asia/Tokyo", "Asia/Kathmandu", "Pacific/Honolulu", *CHANGING_ZONES)
COMMON = (
    "* * * * *", "*/7 * * * *", "0 * * * *", "0,1 9 * * *", "* 4 * * *", "30 6-16/4 * * 1-5", "*/15 9-17 * * MON-FRI",
    "0 9,17 * * *", "0 0 1,15 * *", "0 0 31 * *", "0 0 29 2 *", "0 12 13 * 5", "@daily", "@weekly", "@monthly", "@yearly",
)  # fmt: skip
INTERVALS = ("45s", "90s", "7m", "1h", "1h30m10.9s", "25h", "720h")
ODD = (
    "0 0 30 2 *", "0 0 31 4,6 *", "0 0 30 2 1", "0 0 , * *", "1,,2, * * * *", "*-5 * * * *", "+5 * * * *", "-5 * * * *",
    "0 0 ? * ?", "0 0 */1 * 1", "0 0 */2 * 1", "0 0 *,5 * 1", "0 0 * * 7", "1-2-3 * * * *", "x/2/3 * * * *", "1/2/3 * * * *",
    "*/-2 * * * *", "*/10000000000 * * * *", "*/99999999999999999999 * * * *", "0000000005 * * * *", "5- * * * *",
    "0 0 L * *", "@every 1d", "@every 1", "@every", "@every  1h", "@DAILY", " 0  0 * * * ",
)  # fmt: skip
"""Schedules that never fire, or that the parser may reject."""
DEADLINES_S = (0, 10, 200, HOUR_S, 6 * HOUR_S, 3 * DAY_S, 90 * DAY_S)
HUGE_DEADLINES_S = (9_223_372_036, 9_223_372_037, 9_999_999_999, 99_999_999_999, 999_999_999_999, 2**63 - 1)


# ---------------------------------------------------------------------------------------------------- generating


def generate(rng: random.Random, now_s: int) -> Iterator[Object]:
    """Yields cases: fields of the spec, `last` for status.lastScheduleTime, and `job` for a Job that exists (see `stage`)."""
    for _ in range(260):
        yield _random_case(rng, now_s)
    for zone in CHANGING_ZONES:
        for change_s in _clock_changes(zone, now_s - 365 * DAY_S, now_s + 365 * DAY_S):
            yield from _cases_near(rng, zone, change_s)
    for schedule in ODD:
        yield {"schedule": schedule, "last": format_time(now_s - 3 * DAY_S)}
    for deadline_s in HUGE_DEADLINES_S:
        yield {"schedule": "@hourly", "startingDeadlineSeconds": deadline_s, "last": format_time(now_s - DAY_S)}
    for hours in (99, 100, 101, 102):
        yield {"schedule": "@hourly", "last": format_time(now_s - hours * HOUR_S)}
    for policy in ("Allow", "Forbid", "Replace"):
        for job in ("earlier", "same minute", "foreign"):
            for gap_s in (600, DAY_S):
                last = format_time(now_s - gap_s)
                yield {"schedule": "* * * * *", "concurrencyPolicy": policy, "last": last, "job": job}


def _random_case(rng: random.Random, now_s: int) -> Object:
    kind = rng.random()
    if kind < 0.35:
        schedule = rng.choice(COMMON)
    elif kind < 0.5:
        schedule = f"@every {rng.choice(INTERVALS)}"
    else:
        fields = [_random_field(rng, 0, 59), _random_field(rng, 0, 23)]
        for low, high in ((1, 31), (1, 12), (0, 6)):
            fields.append(_random_field(rng, low, high) if rng.random() < 0.25 else "*")
        schedule = " ".join(fields)
    case: Object = {"schedule": schedule}
    if rng.random() < 0.6:
        case["timeZone"] = rng.choice(ZONES)
    if rng.random() < 0.25:
        case["startingDeadlineSeconds"] = rng.choice(DEADLINES_S)
    gap_s = round(10 ** rng.uniform(3, 8))  # from 17 minutes to 3 years
    case["last"] = format_time(now_s - gap_s)
    return case


def _random_field(rng: random.Random, low: int, high: int) -> str:
    first, last = sorted(rng.sample(range(low, high + 1), 2))
    step = rng.randint(2, high // 2)
    forms = ["*", f"{first}", f"{first},{last}", f"{first}-{last}", f"*/{step}", f"{first}-{last}/{step}"]
    return rng.choice(forms)


def _clock_changes(zone: str, start_s: int, end_s: int) -> Iterator[int]:
    """Yields the last full hour before each clock change."""
    for hour_s in range(start_s // HOUR_S * HOUR_S, end_s, HOUR_S):
        before = datetime.fromtimestamp(hour_s - 1, ZoneInfo(zone))
        after = datetime.fromtimestamp(hour_s - 1 + HOUR_S, ZoneInfo(zone))
        if before.utcoffset() != after.utcoffset():
            yield hour_s


def _cases_near(rng: random.Random, zone: str, change_s: int) -> Iterator[Object]:
    before = datetime.fromtimestamp(change_s - 1, ZoneInfo(zone))
    eve = datetime.fromtimestamp(change_s - 12 * HOUR_S, ZoneInfo(zone))
    day = datetime.fromtimestamp(change_s + 12 * HOUR_S, ZoneInfo(zone))
    for schedule, earlier_s in (
        (f"15 {before.hour} * * *", rng.randrange(-HOUR_S, HOUR_S)),
        (f"45 {before.hour} * * *", rng.randrange(1, 900)),
        (f"{rng.choice((0, 15, 45))} {(before.hour + 1) % 24} * * *", rng.randrange(6 * HOUR_S)),
        (f"15 5 {day.day} {day.month} *", rng.randrange(60 * DAY_S)),
        (f"0 5 {eve.day} {eve.month} *", 6 * HOUR_S),
        (f"0 0 {day.day} * *", rng.randrange(3 * DAY_S)),
    ):
        yield {"schedule": schedule, "timeZone": zone, "last": format_time(change_s - earlier_s)}


# ---------------------------------------------------------------------------------------------------- on any control plane


def build_cron_job(case: Object, name: str) -> Object:
    spec = {field: case[field] for field in SPEC_FIELDS if field in case}
    spec |= {"suspend": True, "jobTemplate": {"metadata": {"labels": {"case": name}}, "spec": JOB_SPEC}}
    return {"metadata": {"name": name}, "spec": spec, "status": {"lastScheduleTime": case["last"]}}


async def stage(player: Player, case: Object, name: str, now_s: float) -> None:
    """Creates the suspended CronJob of a case, with its status. Raises StatusError if the schedule is rejected.

    A `job` is "earlier" or of the "same minute" as `now_s`, and active. A "foreign" Job has that minute's name, but no owner.
    """
    client, namespace = player.client, player.namespace
    built = build_cron_job(case, name)
    cron_job = await client.create(CRON_JOBS, built, namespace=namespace)
    status = built["status"]
    if "job" in case:
        suffix = "earlier" if case["job"] == "earlier" else int(now_s) // 60
        metadata: Object = {"name": f"{name}-{suffix}", "labels": {"case": name}}
        if case["job"] != "foreign":
            metadata["ownerReferences"] = [controller_reference(cron_job)]
        job = await client.create(JOBS, {"metadata": metadata, "spec": JOB_SPEC}, namespace=namespace)
        if case["job"] != "foreign":
            status["active"] = [reference_to(job)]
    await client.patch_status(CRON_JOBS, name, {"status": status}, namespace, patch_type="merge")


async def observe(player: Player, name: str) -> Object:
    """Returns a CronJob's outcome: the scheduled time of each Job by its suffix, the status and the Events."""
    client, namespace = player.client, player.namespace
    jobs = {}
    for job in (await client.list_all(JOBS, namespace, label_selector=f"case={name}"))[0]:
        suffix = job["metadata"]["name"].removeprefix(f"{name}-")
        jobs[suffix] = (job["metadata"].get("annotations") or {}).get(SCHEDULED_AT)
    events, _ = await client.list_all("events", namespace, field_selector=f"involvedObject.name={name}")
    reasons = {event["reason"] for event in events if event["reason"] not in RACY_REASONS}
    status = (await client.get(CRON_JOBS, name, namespace))["status"]
    return {"jobs": jobs, "last": status["lastScheduleTime"], "events": sorted(reasons)}


# ---------------------------------------------------------------------------------------------------- recording


async def _resume_briefly(player: Player, name: str, log: TextIO) -> tuple[float, float | None] | None:
    """Lets the controller reconcile a CronJob. Returns its time then, and the scheduled time for which it requeued it.

    Returns None if these are uncertain: the host was too slow, or another scheduled time arrived.
    """
    key = re.escape(f'cronjob="{player.namespace}/{name}"')
    log.read()
    start_s = time.time()
    await player.change(CRON_JOBS, name, suspend=False)
    text, requeued = "", None
    while requeued is None and time.time() < start_s + 2:
        await asyncio.sleep(0.01)
        text += log.read()
        requeued = re.search(rf'"Re-queuing cronjob".*{key} requeueAfter="(.+)"', text)
    seen_s = time.time()
    await player.change(CRON_JOBS, name, suspend=True)
    end_s = time.time()
    if requeued is None:
        return start_s, None
    delay_s = parse_duration(requeued[1])
    assert delay_s is not None
    # The reconcile was less than a second after `start_s`, and the scheduled time is a whole second. That determines both.
    next_s = math.ceil(start_s + delay_s - NEXT_DELTA_S)
    if seen_s - start_s >= 1 or next_s < end_s + 1:
        return None
    return next_s + NEXT_DELTA_S - delay_s, next_s


async def record(kubeconfig: str, log: TextIO, seed: int) -> None:
    async with Client(HttpTransport.from_kubeconfig(load_kubeconfig(kubeconfig))) as client:
        header = {"version": (await client.raw("/version"))["gitVersion"], "seed": seed}
        player = Player(client, f"cron-{int(time.time())}", asyncio.sleep)
        lines: dict[str, Object] = {}
        async with player.in_namespace():
            for number, case in enumerate(generate(random.Random(seed), int(time.time()))):
                name = f"case{number}"
                if "job" in case and time.time() % 60 > 55:  # the Job's name must stay that of the current minute
                    await asyncio.sleep(5)
                try:
                    await stage(player, case, name, time.time())
                except StatusError as error:
                    lines[name] = {"case": case, "rejected": error.message.partition(" is invalid: ")[2]}
                    continue
                times = await _resume_briefly(player, name, log)
                if times is None:
                    print(f"left out, because its time is uncertain: {case}", flush=True)
                    continue
                now_s, next_s = times
                now = datetime.fromtimestamp(now_s, UTC).isoformat().replace("+00:00", "Z")
                lines[name] = {"case": case, "now": now, "next": next_s and format_time(next_s)}
            assert any(line.get("next") for line in lines.values()), "the log shows no requeue: is --vmodule set?"
            await asyncio.sleep(2)  # for the last Events
            for name, line in lines.items():
                if "now" in line:
                    line["outcome"] = await observe(player, name)
    RECORDED.write_text("".join(json.dumps(line) + "\n" for line in (header, *lines.values())))
    record_zones(ZONES, int(time.time()))


if __name__ == "__main__":
    with Path(sys.argv[2]).open() as opened:
        asyncio.run(record(sys.argv[1], opened, int(sys.argv[3]) if sys.argv[3:] else 0))
