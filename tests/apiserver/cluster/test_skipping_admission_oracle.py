"""Beside policies and webhooks that change on the way, an `advance` gives the same nodes with and without skipping.

See decision 0061. To search further: SKIPPING_SEEDS=100 make slow …
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from random import Random
from typing import Any, NamedTuple

import pytest

from apiserver import LocalCluster
from apiserver.client import Object
from apiserver.cluster.observers import Observers
from apiserver.errors import StatusError
from apiserver.objects.meta import format_time
from apiserver.server.admission.webhooks import CallError
from apiserver.server.configuration.plugins import StoredWebhooks
from kvcluster.virtual_time.virtual_clock import VirtualClock
from tests.apiserver.cluster.heartbeat_admission import (
    GUARDED,
    LEASE_NAMESPACE,
    build_label,
    build_mutation,
    build_parameter,
    build_policy,
    build_webhook,
)
from tests.apiserver.cluster.test_skipping_oracle import START_S, remove_heartbeats
from tests.helpers.repetitions import slow_after

CI_SEEDS = (3, 5, 7, 37, 47)
"""They fail if skipping overlooks the call of a webhook, a new policy, an expression that reads the time, or a changed object.

Only 37 fails if skipping overlooks a new label of the Namespace, and only 47 if a late renewal spares the next one a conflict.
"""
SEEDS = slow_after(len(CI_SEEDS), dict.fromkeys([*CI_SEEDS, *range(int(os.environ.get("SKIPPING_SEEDS", "30")))]))
ADVANCE_S = 600
ADVANCES = 2
CHANGES = 3
"""The changes in each `advance`."""


class Change(NamedTuple):
    """Objects that are applied during an `advance`, this many seconds after its start."""

    after_s: float
    objects: list[Object]


class Scenario(NamedTuple):
    delays: str
    objects: list[Object]
    advances: list[list[Change]]


class Outcome(NamedTuple):
    """The objects after each `advance`, the time and the name of each Lease that a webhook got, and the last revision.

    `renewals` has the `renewTime` of the Lease after each `advance`, and of each `oldObject` that a webhook got.
    """

    states: list[dict[str, Any]]
    reviews: list[tuple[float, str]]
    revision: int
    renewals: list[str]


def generate_deadline(random: Random) -> str:
    """Returns an expression that is true for a renewal before a random time, and for all status reports."""
    deadline = format_time(START_S + random.randrange(100, ADVANCES * ADVANCE_S))
    return f"!has(object.spec.renewTime) || timestamp(object.spec.renewTime) < timestamp('{deadline}')"


def generate_admission(random: Random, resource: str, selector: str) -> list[Object]:
    """Returns a policy or a webhook. It replaces the earlier one of its kind."""
    selectors = random.choice([{}, {selector: GUARDED}, {selector: GUARDED}])
    is_early = generate_deadline(random)
    is_unguarded = "object.metadata.?labels.guarded.orValue('no') == 'no'"
    match random.choice(["policy", "policy", "webhook", "mutation"]):
        case "policy":
            expression = random.choice(["true", "false", "params.data.allowed == 'yes'", is_early, is_unguarded])
            return build_policy(
                resource, expression, random.choice(["Deny", "Deny", "Deny", "Warn", "Audit"]), **selectors
            )
        case "webhook":
            condition = random.choice(["true", "false", f"!({is_early})", f"!({is_unguarded})"])
            return build_webhook(resource, condition, random.choice(["Fail", "Ignore"]), **selectors)
        case _:
            count = "string(int(oldObject.metadata.?labels.mark.orValue('0')) + 1)"
            return build_mutation(resource, random.choice(["'0'", count]), **selectors)


def generate_scenario(seed: int) -> Scenario:
    random = Random(seed)
    # Skipping shifts the times of status reports, and so the retries after a denied one. So no scenario denies both heartbeats.
    resource, labeled = random.choice(
        [("leases", "Namespace"), ("*", "Namespace"), ("leases", "Lease"), ("nodes/status", "Node")]
    )
    selector = "namespaceSelector" if labeled == "Namespace" else "objectSelector"

    def generate_change(after_s: float) -> Change:
        value = random.choice(["yes", "no"])
        label = [build_label(labeled, value)]
        admission = generate_admission(random, resource, selector)
        return Change(after_s, random.choice([label, label, [build_parameter(value)], admission, admission]))

    # Nodes renew their Leases at tenths of seconds. The changes lie between those, so that the order of the two is fixed.
    advances = [
        [generate_change(at_s + 0.037) for at_s in sorted(random.sample(range(100, ADVANCE_S - 20, 5), CHANGES))]
        for _ in range(ADVANCES)
    ]
    passing_at_first = [
        build_policy(resource, "false", **{selector: GUARDED}),
        build_policy(resource, "params.data.allowed == 'yes'"),
        build_policy(resource, generate_deadline(random)),
    ]
    objects = [build_parameter("yes"), *passing_at_first[seed % len(passing_at_first)]]
    return Scenario(random.choice(["fast", "fast", "realistic"]), objects, advances)


async def advance(kube: LocalCluster, clock: VirtualClock, changes: list[Change]) -> None:
    advancing = asyncio.create_task(kube.aio.advance(ADVANCE_S))
    began_s = clock.monotonic_s()
    for change in changes:
        await clock.routine.sleep(began_s + change.after_s - clock.monotonic_s())
        await clock.wait_at_rest()  # as a call from another thread does
        with suppress(StatusError):  # admission may deny a new label too
            await kube.aio.apply(change.objects)
    await advancing


def run_scenario(scenario: Scenario, monkeypatch: pytest.MonkeyPatch) -> Outcome:
    clock = VirtualClock("manual", start_s=START_S)
    states, reviews, renewals = [], [], []

    async def call(self: StoredWebhooks, client: Object, review: Object, *_: object, **__: object) -> object:
        if review["request"]["kind"]["kind"] == "Lease":
            reviews.append((round(clock.now_s() - START_S, 3), review["request"]["name"]))
            if review["request"]["object"]["spec"] != review["request"]["oldObject"]["spec"]:
                renewals.append(review["request"]["oldObject"]["spec"]["renewTime"])
        raise CallError("connection refused")

    monkeypatch.setattr(StoredWebhooks, "call", call)
    with LocalCluster(nodes=1, time=clock, seed=1, delays=scenario.delays) as kube:
        kube.apply(scenario.objects)
        for changes in scenario.advances:
            kube.settle()
            asyncio.run_coroutine_threadsafe(advance(kube, clock, changes), clock.loop).result()
            objects = [obj for resource in ("nodes", "leases", "events") for obj in kube.list(resource)]
            states.append({f"{obj['kind']}/{obj['metadata']['name']}": remove_heartbeats(obj) for obj in objects})
            renewals.append(kube.get("lease/node-0", namespace=LEASE_NAMESPACE)["spec"]["renewTime"])
        return Outcome(states, reviews, max(int(obj["metadata"]["resourceVersion"]) for obj in objects), renewals)


@pytest.mark.integration
@pytest.mark.parametrize("seed", SEEDS)
def test_skipping_changes_neither_the_nodes_nor_the_calls_of_webhooks(seed: int, monkeypatch: pytest.MonkeyPatch):
    scenario = generate_scenario(seed)
    skipping = run_scenario(scenario, monkeypatch)
    monkeypatch.setattr(Observers, "_is_observed", lambda self, work: True)
    reference = run_scenario(scenario, monkeypatch)
    assert skipping.states == reference.states, scenario
    assert skipping.reviews == reference.reviews, scenario
    assert skipping.renewals == reference.renewals, scenario
    if "renewTime" not in str(scenario.objects):  # a policy that reads the time gets every renewal from the start
        assert skipping.revision < reference.revision, "nothing was skipped"
