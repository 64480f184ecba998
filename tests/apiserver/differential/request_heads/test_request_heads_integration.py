"""Mistaken paths, queries, methods and headers have the outcomes that were recorded from kube-apiserver 1.34.3."""

from __future__ import annotations

import pytest

from tests.apiserver.differential.request_heads.cases import Case
from tests.apiserver.differential.request_heads.clients import PROTOCOLS
from tests.apiserver.differential.request_heads.explained import ONLY_HERE, UNEXPLAINED, judge
from tests.apiserver.differential.request_heads.run import SAMPLE, list_failures, load, replay
from tests.apiserver.differential.request_heads.session import Outcome


@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_mistaken_requests_have_the_recorded_status_and_stored_state(protocol: str):
    failures = list_failures(await replay(load(SAMPLE), protocol))
    assert not failures, "\n".join(failures)


def test_no_known_cause_excuses_a_deletion_or_a_success():
    case = Case("delete", "/api/v1/nodes/db", [], [])
    real = Outcome(405, {}, [], "")
    assert judge(case, real, Outcome(400, {}, [], "")) == "an unknown method"
    assert judge(case, real, Outcome(400, {"Node /db": None}, [], "")) == ONLY_HERE
    assert judge(case, real, Outcome(200, {}, [], "")) == ONLY_HERE
    assert judge(case, real, Outcome(404, {}, [], "")) == UNEXPLAINED
