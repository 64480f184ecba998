"""Which copies have ended right, for clients that are easily misjudged."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.load.client.end_state import Backlog, Dependents, Verdict
from apiserver.load.client.reactions import ClientRequests
from apiserver.load.client.samples import Change, Dependent
from tests.apiserver.load.recordings import NAMES, RecordedRequest, build_load


def write(requests: ClientRequests, size: str, revision: int, **fields: Any) -> None:
    written = {"uid": "1", "resourceVersion": str(revision)}
    request = RecordedRequest(resource="secrets", name="blog-000001", body={"size": size}, written=written, **fields)
    requests.add_request(request, 9.0)


def update(requests: ClientRequests, previous: str | None, value: str | None) -> None:
    requests.add_change(Change("update", 1, 1.0, value=value, previous_value=previous))


def begin(**settings: Any) -> ClientRequests:
    requests = ClientRequests(build_load("writes", **settings), NAMES)
    write(requests, "small", 10)
    requests.begin()
    return requests


@pytest.mark.parametrize(
    ("size", "revision", "fields", "verdict"),
    [
        ("large", 11, {}, Verdict.RIGHT),
        ("large", 11, {"status": 403}, Verdict.WRONG),
        ("large", 11, {"status": 409}, Verdict.WRONG),
        ("large", 11, {"status": 409, "verb": "create"}, Verdict.WRONG),
        ("a hash", 11, {}, Verdict.UNDECIDED),
        ("small", 10, {}, Verdict.UNDECIDED),
    ],
)
def test_the_only_write_after_a_change(size: str, revision: int, fields: dict[str, Any], verdict: Verdict) -> None:
    requests = begin()
    update(requests, "small", "large")
    write(requests, size, revision, **fields)
    assert requests.backlog.judge() == {1: verdict}


@pytest.mark.parametrize("fields", [{}, {"status": 409, "verb": "create"}, {"status": 404, "verb": "delete"}])
def test_a_change_of_our_annotation_need_have_no_effect(fields: dict[str, Any]) -> None:
    requests = begin()
    update(requests, None, None)
    write(requests, "small", 10, **fields)
    assert requests.backlog.judge() == {}


@pytest.mark.parametrize(("subresource", "verdicts"), [("", {}), ("status", {1: Verdict.WRONG})])
def test_only_a_retry_of_the_same_write_makes_up_for_a_conflict(subresource: str, verdicts: dict[int, Verdict]) -> None:
    requests = begin()
    update(requests, None, None)
    write(requests, "small", 10, status=409)
    write(requests, "small", 10, subresource=subresource)
    assert requests.backlog.judge() == verdicts


def test_a_conflict_with_its_own_write_does_not_fail_a_client() -> None:
    requests = begin()
    update(requests, "small", "large")
    write(requests, "a hash", 11)
    write(requests, "a hash", 11, status=409)
    assert requests.backlog.judge() == {1: Verdict.UNDECIDED}


@pytest.mark.parametrize(("size", "status"), [("large", 403), ("a hash", 200)])
def test_a_value_that_is_back_does_not_hide_that_no_attempt_was_a_reaction(size: str, status: int) -> None:
    requests = begin()
    update(requests, "small", "large")
    write(requests, size, 11, status=status)
    update(requests, "large", "small")
    assert requests.backlog.judge() == {1: Verdict.UNDECIDED}


@pytest.mark.parametrize("reaction", ["", "size"])
def test_a_timer_does_not_hide_a_lost_update_and_a_value_that_is_back_needs_no_write(reaction: str) -> None:
    requests = begin(reaction=reaction)
    update(requests, "small", "large")
    write(requests, "large", 11)
    update(requests, "large", "huge")
    write(requests, "large", 11)
    assert requests.backlog.judge() == {1: Verdict.WRONG}
    update(requests, "huge", "large")
    assert requests.backlog.judge() == {1: Verdict.RIGHT}


def test_a_value_that_equals_a_generation_neither_invents_nor_hides_a_lost_update() -> None:
    requests = begin()
    requests.add_change(Change("update", 1, 1.0, generation=2, value=1))
    requests.add_change(Change("update", 1, 2.0, generation=3, value=2))
    write(requests, "2", 11)
    assert requests.backlog.judge() == {1: Verdict.RIGHT}
    requests.add_change(Change("update", 1, 3.0, generation=4, value=5))
    write(requests, "5", 12)
    requests.add_change(Change("update", 1, 4.0, generation=5, value=1))
    write(requests, "5", 12)
    assert requests.backlog.judge() == {1: Verdict.WRONG}


def test_a_write_that_leaves_a_copy_as_we_have_stored_it_is_no_part_of_the_first_pass() -> None:
    requests = ClientRequests(build_load("writes"), NAMES)
    requests.start_revision = 10
    requests.begin()
    write(requests, "small", 10)
    assert not requests.has_uncaused_writes
    write(requests, "large", 11)
    assert requests.has_uncaused_writes


@pytest.mark.parametrize(
    ("owner", "verdict"),
    [
        (("Site", "blog-000001", "site"), Verdict.RIGHT),
        (("Job", "blog-000001", "job"), Verdict.RIGHT),
        (("Site", "blog-000002", "other"), Verdict.WRONG),
    ],
)
def test_an_object_may_stay_if_the_garbage_collector_would_delete_it(
    owner: tuple[str, str, str], verdict: Verdict
) -> None:
    secret = Dependent("secrets", "default", "blog-000001", "secret")
    dependents = Dependents(NAMES)
    dependents.add_created(1, Dependent("jobs.batch", "default", "blog-000001", "job"))
    dependents.add_created(1, secret)
    dependents.add_change(Change("delete", 1, 1.0))
    assert dependents.judge(Backlog()) == {1: Verdict.UNDECIDED}
    dependents.set_remaining([secret._replace(owners=[owner])])
    assert dependents.judge(Backlog()) == {1: verdict}
