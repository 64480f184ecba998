"""Fetches and formats the record of what nodes have assumed (nodes/reports/assumptions.py)."""

from __future__ import annotations

from apiserver.client import Client
from apiserver.errors import ServerUnreachableError, StatusError
from apiserver.nodes.reports.assumptions import Assumption, Assumptions, Outcome, name_program
from kvcluster.support.terminal import sanitize_line
from kvcluster.support.timing.timeouts import response_timeout
from kvcluster.support.wording import and_more

MAX_LINES = 20
"""The assumptions that a report lists by default. Further ones are counted, so that the report stays short."""
TIMEOUT_S = 5.0
"""The timeout of the request. The cluster may hang after a failure, and the report should not wait for it."""
HEADING = "Only assumed, because simulated pods run nothing (--runtime cri runs real images):"
TEST_HEADING = "Only assumed, because simulated pods run nothing (the rule `kube.pods(…).run()` runs your program):"
REAL_NODES_HEADING = "Only assumed to work, because the nodes are not machines:"
_PREDICATES = {
    Outcome.UNKNOWN: "has an unknown outcome, so the pod failed (see --assume-success)",
    Outcome.COMPLETES: "succeeds",
    Outcome.SUCCEEDS: "succeeds",
    Outcome.FAILS: "fails",
    Outcome.NEVER_EXITS: "never exits, because it does too much to be interpreted",
    Outcome.RUNS_TRAP: "reacts to SIGTERM as it does if its unknown programs succeed",
    Outcome.KEEPS_RUNNING: "keeps running",
}


async def fetch_assumptions(client: Client) -> Assumptions:
    """Returns the record of the cluster. If it cannot be read, the result's `gap` says why, and no error is raised."""
    try:
        async with response_timeout(TIMEOUT_S):
            return Assumptions.from_json(await client.raw("/kvcluster/assumptions"))
    except (StatusError, ServerUnreachableError, TimeoutError) as error:
        reason = str(error) or f"no response within {TIMEOUT_S:g} s"
        return Assumptions(gap=f"the record cannot be read: {reason}")


def describe_assumptions(assumptions: Assumptions, *, heading: str = HEADING, max_lines: int | None = MAX_LINES) -> str:
    """Returns a heading and a line for each assumption, without a final newline; "" if nothing was assumed.

    Args:
        assumptions: The content of a record.
        heading: The first line for simulated nodes. The default advises a flag of the commands.
        max_lines: How many assumptions to list, those about pods that run to completion first. None lists all.
    """
    listed = sorted(assumptions.pods, key=_rank)[:max_lines]
    lines = []
    for assumption in listed:
        subject = f"pod {assumption.namespace}/{assumptions.pods[assumption]}, container {assumption.container}"
        if assumption.outcome is Outcome.NEEDS_NO_MACHINE:
            heading = REAL_NODES_HEADING  # The nodes of one record are all real or all simulated.
            lines.append(f"{subject}: {assumption.detail}")
        else:
            lines.append(f"{subject}: {name_program(assumption)} {_PREDICATES[assumption.outcome]}")
    if unlisted := len(assumptions.pods) - len(listed):
        lines.append(and_more(unlisted))
    if dropped := sum(assumptions.dropped.values()):
        lines.append(f"and {dropped} that the record dropped, because it was full")
    if assumptions.gap:
        lines.append(f"perhaps more: {assumptions.gap}")
    if not lines:
        return ""
    return "\n  ".join([heading, *map(sanitize_line, lines)])


def _rank(assumption: Assumption) -> tuple[int, bool]:
    return list(Outcome).index(assumption.outcome), assumption.is_plain_server
