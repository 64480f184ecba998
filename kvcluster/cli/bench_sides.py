"""`kvcluster bench WORKLOAD --endpoints NAME=URLS --endpoints NAME=URLS`: the same load on several servers at the same time."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from kvcluster.cli.bench_compare import print_claims
from kvcluster.errors import ConfigError
from kvcluster.harness.claims import Claim, Outcome, derive_outcome
from kvcluster.support.configuration.settings import split_list
from kvcluster.support.files.result_files import write_result
from kvcluster.support.terminal import echo
lazy from kvcluster.bench import Plan, Result
lazy from kvcluster.bench.report import compare_html, compare_text
lazy from kvcluster.bench.report.compare import Side
lazy from kvcluster.bench.report.gate import GateCondition
lazy from kvcluster.bench.report.side_by_side import compare_side_by_side, judge_cpu
lazy from kvcluster.bench.workers import run_side_by_side

_NAMED = re.compile(r"([\w.-]+)=(.*)")
_UNSUPPORTED = {"json_file": "--json", "csv_file": "--csv", "png_file": "--png", "dask": "--dask"}


def split_sides(endpoints: str) -> dict[str, list[str]]:
    """Returns the URLs of each side of "a=URL,URL,b=URL", or nothing if no URL has a name. Raises ConfigError."""
    items = split_list(endpoints)
    if not any(map(_NAMED.fullmatch, items)):
        return {}
    sides: dict[str, list[str]] = {}
    urls: list[str] | None = None
    for item in items:
        if named := _NAMED.fullmatch(item):
            name, item = named.groups()
            if name in sides or not item:
                raise ConfigError(f"--endpoints {name}=…: each side needs a name of its own, and a URL")
            urls = sides[name] = []
        if urls is None:
            raise ConfigError(f"--endpoints {item} has no name, although another one has; write NAME={item}")
        if any(item in other for other in sides.values() if other is not urls):
            raise ConfigError(f"--endpoints: {item} is on two sides; to compare a version with itself, start it twice")
        urls.append(item)
    return sides


def build_plans(plan: Plan, sides: Mapping[str, list[str]], output: Mapping[str, Any]) -> dict[str, Plan]:
    """Returns the plan of each side. Raises ConfigError."""
    if not plan.rate and plan.model is None:
        raise ConfigError("several named --endpoints need --rate, so that each server gets the same load")
    for name, flag in _UNSUPPORTED.items():
        if output[name]:
            raise ConfigError(f"{flag} cannot be used with several named --endpoints")
    if output["html_file"] and len(sides) > 2:
        raise ConfigError("--html shows only two sides")
    pids = plan.server_pids
    if pids and len(pids) != len(sides):
        raise ConfigError("give --server-pid once for each named --endpoints, in the same order")
    return {
        name: replace(plan, endpoints=urls, server_pids=pids[index : index + 1], server_metrics=False)
        for index, (name, urls) in enumerate(sides.items())
    }


async def run_pairs(plans: Sequence[Plan], runs: int, stop: asyncio.Event) -> list[list[Result]]:
    """Returns the results of all plans for each run. No further run starts after one that has not passed."""
    rounds: list[list[Result]] = []
    while len(rounds) < runs and not (rounds and stop.is_set()):
        rounds.append(await run_side_by_side(plans, stop))
        if any(result.outcome is not Outcome.PASSED for result in rounds[-1]):
            break
    return rounds


def report_sides(sides: Sequence[Side], conditions: Sequence[GateCondition], output: Mapping[str, Any]) -> int:
    """Compares each further side with the first one, and returns the exit code."""
    claims: list[Claim] = []
    for side in sides:
        for claim in (claim for run in side.runs for claim in run.claims if claim.outcome is not Outcome.PASSED):
            echo(f"{side.name}:")
            print_claims([claim])
        claims += [claim for run in side.runs for claim in run.claims]
    for side in sides[1:]:
        comparison = compare_side_by_side(sides[0], side)
        gate: list[Claim] = []
        for condition in conditions:
            gate += [judge_cpu(condition, comparison)] if condition.is_relative else condition.claims(comparison)
        echo(compare_text(comparison), end="")
        print_claims(gate)
        if output["html_file"]:
            write_result(output["html_file"], compare_html(comparison, gate))
        claims += gate
    return derive_outcome(claims, has_error=any(side.runs[-1].has_lost_worker for side in sides)).exit_code
