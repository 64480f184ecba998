"""The report about a fake cluster after a failed test: the likely causes first, and the changes of objects last."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager

from apiserver.diagnosis.assumptions import TEST_HEADING, describe_assumptions
from apiserver.diagnosis.health import GRACE_S
from apiserver.diagnosis.report import Finding
from apiserver.diagnosis.verdicts import Problem
from apiserver.testing.failures.container_logs import describe_outputs, read_outputs
from apiserver.testing.failures.report import (
    describe_changes,
    describe_requests,
    describe_unready,
    format_list,
    list_causes,
    without_blame,
)
from apiserver.testing.failures.waits import SEARCH_TIMEOUT_S
from apiserver.testing.local_backend.backend import LocalBackend
from apiserver.testing.local_backend.commands import TEST_AGENT
from kvcluster.harness.failures import Failure
from kvcluster.support.errors import STORE_ERRORS
from kvcluster.support.terminal import sanitize

MAX_DIAGNOSIS_S = GRACE_S + SEARCH_TIMEOUT_S
"""The time for `kube.why`, which first waits out an election."""


async def describe_failure(cluster: LocalBackend, failure: Failure, *, was_env_used: bool) -> str:
    """Returns the report. It runs in the cluster's event loop.

    Args:
        cluster: The cluster of the test.
        failure: The failed test. What its message already says is not repeated.
        was_env_used: Whether `kube.env()` was called, so that the test expects a client.
    """
    parts: list[str] = []
    unready: Sequence[Finding] = ()
    evidence = None
    async with _reading("What is not ready", parts, MAX_DIAGNOSIS_S):
        unready = await cluster.objects.list_findings()
    async with _reading("The likely causes, the log of an operator and the changes", parts):
        evidence = await cluster.collect_evidence()
    if evidence is not None:
        async with _reading("The likely causes", parts):
            expects_client = was_env_used or any(operator.sends_requests for operator in cluster.operators.attached)
            parts.insert(0, format_list("Likely causes:", list_causes(evidence, failure, expects_client)))
            if evidence.lost_writes:
                unready = [without_blame(finding) for finding in unready]
    else:  # the values of Secrets are unknown, and an explanation may quote one, for example from a pod's log
        unready = [finding.name if isinstance(finding, Problem) else finding for finding in unready]
    parts.append(describe_unready(unready, failure, () if evidence is None else evidence.hidden_values))
    parts.append(cluster.reports.describe_seen_states())
    parts.append(describe_assumptions(cluster.reports.read_assumptions().without_plain_servers(), heading=TEST_HEADING))
    if (injector := cluster.planes.current.builtin.fault_injector) is not None:
        parts.append(describe_requests(injector.requests, failure))
    if evidence is not None:  # otherwise the store is down, and the values of Secrets are unknown
        if cluster.operators.attempts is not None:
            parts.append(evidence.redact(sanitize(cluster.operators.attempts.describe())))
        if cluster.planes.current.builtin.real_nodes is not None:
            async with _reading("The logs of the pods", parts, MAX_DIAGNOSIS_S):
                outputs = await read_outputs(cluster.client(user_agent=TEST_AGENT))
                parts += sanitize(evidence.redact("\n".join(describe_outputs(outputs)))).splitlines()
        for operator in cluster.operators.attached:
            async with _reading("The log of an operator", parts):
                parts += evidence.redact(await operator.describe()).splitlines()
        async with _reading("The changes", parts):
            history = await cluster.reports.read_kept_history()
            parts.append(evidence.redact(describe_changes(history, failure, unready)))
    return "\n".join(filter(None, parts))


@asynccontextmanager
async def _reading(subject: str, parts: list[str], timeout_s: float = SEARCH_TIMEOUT_S) -> AsyncIterator[None]:
    """Bounds a block that builds one part of the report. If it fails, a line says so, and the other parts remain."""
    try:
        async with asyncio.timeout(timeout_s):
            yield
    except Exception as error:  # the text of an unexpected error may quote a Secret
        cause = str(error) if isinstance(error, STORE_ERRORS) else ""
        parts.append(f"{subject} cannot be read: {cause or type(error).__name__}")
