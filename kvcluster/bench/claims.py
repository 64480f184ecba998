"""Lists what the result of a load test claims. Its outcome follows from these claims (support/claims.py). It is pure.

The plan decides which claims a run makes, and the measurements are their evidence. So a measurement that is missing leaves
its claim without evidence, and does not remove the claim.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol

from kvcluster.bench.measurements import STOPPED_BY_USER, WatchResult
from kvcluster.bench.model import Watchers
from kvcluster.bench.plan import WATCH_WORKLOADS, Plan
from kvcluster.support.claims import Claim, Statement


class BenchStatement(Statement):
    """All that a load test, a gate or a sweep can claim."""

    COMPLETES = "the operations complete until the end of the run", "operations"
    DELIVERS = "each watcher gets each of its events once, in order and unchanged", "events"
    LISTS = "each list has the state of its revision", "lists"
    CONDITION_IS_FALSE = "{subject} is false", "runs"
    STARTS = "each of the {subject} runs starts", "runs"
    SUSTAINS = "the server sustains a step", "steps"
    SEARCH_ENDS = "the search ends at a step that fails, or at the highest load", "searches"
    KEEPS_GUARANTEES = "no step breaks a guarantee of watches", "events and lists"


class Run(Protocol):
    """The fields of a Result from which its claims follow."""

    @property
    def plan(self) -> Plan: ...
    @property
    def operations(self) -> int: ...
    @property
    def errors(self) -> int: ...
    @property
    def watch(self) -> WatchResult | None: ...
    @property
    def interrupted(self) -> str | None: ...
    @property
    def has_lost_worker(self) -> bool: ...


def find_claims(run: Run) -> list[Claim]:
    """Returns the claims of a run: that it completes, and for a watch test, that its events and its lists are right."""
    claims = [_claim_completion(run)]
    watch = run.watch or WatchResult()
    groups: Sequence[Watchers] = ()
    needs_events = needs_lists = False
    if run.plan.workload in WATCH_WORKLOADS:
        model = run.plan.build_model()
        groups = model.watchers
        has_syncs = model.protocol == "kubernetes" and any(group.since == "now" for group in groups)
        # Without writers, a Kubernetes test measures only the time to sync.
        needs_events = bool(groups) and not (has_syncs and not model.writers)
        needs_lists = has_syncs or any(readers.request == "list" for readers in model.readers)

    wrong_events = watch.violations - watch.wrong_lists
    if wrong_events:
        claims.append(BenchStatement.DELIVERS.claim(right=watch.delivered, wrong=wrong_events))
    elif needs_events:
        claims.append(
            BenchStatement.DELIVERS.claim(right=watch.delivered).with_doubt(_find_gap_in_events(groups, watch))
        )
    if needs_lists or watch.lists or watch.wrong_lists:
        gap = ""
        if watch.unconfirmed_lists:
            gap = f"{watch.unconfirmed_lists:,} lists have a revision above all writes, and the server's could not be read"
        claims.append(BenchStatement.LISTS.claim(right=watch.lists, wrong=watch.wrong_lists).with_doubt(gap))
    return claims


def _claim_completion(run: Run) -> Claim:
    """Single errors are no violation: an overloaded server may reject requests. `--fail-if 'errors > 0'` forbids them."""
    completed = run.operations
    if run.watch is not None and run.watch.watchers:  # the operations are the events
        completed += run.watch.puts + run.watch.lists
    claim = BenchStatement.COMPLETES.claim(right=completed)

    if run.interrupted == STOPPED_BY_USER or run.has_lost_worker:
        return claim.with_doubt(f"the run has ended early: {run.interrupted}")
    if run.interrupted:
        return claim._replace(wrong=1, detail=run.interrupted)
    if run.errors and not run.operations:
        return claim._replace(wrong=run.errors, detail="there were errors, and no operation completed")
    return claim


def _find_gap_in_events(groups: Sequence[Watchers], watch: WatchResult) -> str:
    """Returns why the events that were checked are not enough, or ""."""
    if watch.unchecked:
        return watch.unchecked
    if not watch.expected:
        return "no event was checked, because the test wrote no key that a watcher selects"
    results = {group.name: group for group in watch.groups}
    for settings in groups:
        group = results.get(settings.name)
        if group is None:
            return f"the watchers of the group {settings.name!r} have no result"
        # An announced gap is no violation. But a server that only announces gaps, or that ends each watch at once so that
        # the watchers list again, has not shown that it delivers events.
        if group.expected and not group.delivered and not group.is_slow:
            return (
                f"the watchers of the group {group.name!r} received none of their {group.expected:,} events, "
                "because compactions or relists skipped them all"
            )
    return ""


def claim_starts(planned: int, started: int, error: str, *, is_stopped: bool) -> Claim:
    """Returns the claim of `--runs`. `error` says why a run has not started, and `is_stopped` whether the user is the cause."""
    missing = planned - started
    if is_stopped or not error:
        return BenchStatement.STARTS.claim(planned, right=started, undecided=missing, gap=error)
    # The first run has started with the same settings, so the server has died since then.
    return BenchStatement.STARTS.claim(planned, right=started, wrong=1, undecided=missing - 1, detail=error)


def merge_claims(claims: Iterable[Claim]) -> list[Claim]:
    """Returns each statement once, for a report about several runs. A statement has the worst outcome of its claims."""
    merged: dict[str, Claim] = {}
    for claim in claims:
        if not claim.checked:  # the units of other runs must not hide a run without evidence
            claim = claim._replace(undecided=max(claim.undecided, 1), gap=explain_claim(claim))
        earlier = merged.get(claim.statement)
        if earlier is None:
            merged[claim.statement] = claim
            continue
        merged[claim.statement] = claim._replace(
            right=earlier.right + claim.right,
            wrong=earlier.wrong + claim.wrong,
            undecided=earlier.undecided + claim.undecided,
            untried=earlier.untried + claim.untried,
            gap=earlier.gap or claim.gap,
            detail=earlier.detail or claim.detail,
        )
    return list(merged.values())


def explain_claim(claim: Claim) -> str:
    """Returns a sentence without a full stop that explains the outcome of a claim."""
    if claim.violations:
        return claim.detail or f"it is not true that {claim.statement}"
    if claim.gap:
        return claim.gap
    if not claim.checked:
        return f"no {claim.unit} were checked, so it is not known whether {claim.statement}"
    return claim.statement
