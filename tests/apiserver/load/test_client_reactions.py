"""Which writes of a client count as a reaction, and to which change."""

from __future__ import annotations

from typing import Any

import pytest

from apiserver.load.client.reactions import ClientRequests
from apiserver.load.client.samples import ANNOTATION, Change
from apiserver.load.client.work_queue import parse_reading
from tests.apiserver.load.recordings import NAMES, RecordedRequest, build_load

COPY = "blog-000003"
OWNED = {"resource": "deployments", "name": f"{COPY}-web"}
READY = {"type": "Ready", "status": "True"}


def write(requests: ClientRequests, body: Any, time_s: float = 9.0, **fields: Any) -> Change | None:
    return requests.add_request(RecordedRequest(**{"name": COPY, "body": body, **fields}), time_s)


def change_twice(**settings: Any) -> ClientRequests:
    """After a first pass, spec.servers becomes 20 at the generation 2, and then 30 at the generation 3."""
    requests = ClientRequests(build_load("writes", change="spec.servers=10,20,30", **settings), NAMES)
    write(requests, {"spec": {"replicas": 10, "minReadySeconds": 20}}, **OWNED)
    requests.begin()
    requests.add_change(Change("update", 3, 1.0, number=71, generation=2, value=20))
    requests.add_change(Change("update", 3, 2.0, number=72, generation=3, value=30))
    return requests


@pytest.mark.parametrize(
    ("body", "fields", "answered"),
    [
        ({"status": {"observedGeneration": 1}}, {}, 0),
        ({"status": {"observedGeneration": 2}}, {}, 1),
        ({"status": {"conditions": [{**READY, "observedGeneration": 3}]}}, {}, 2),
        ([{"op": "replace", "path": "/status/observedGeneration", "value": 3}], {}, 2),
        ({"status": {"observedGeneration": 3}}, {"status": 409}, 0),
        ({"status": {"observedGeneration": 3}}, {"name": "blog-000004"}, 0),
        ({"status": {"observedGeneration": 3}}, OWNED, 0),
        ({"status": {"servers": 30}}, {}, 2),
        ({"spec": {"replicas": 20}}, OWNED, 1),
        ({"spec": {"minReadySeconds": 20}}, OWNED, 0),  # a constant
        ({"metadata": {"annotations": {ANNOTATION: "72"}}}, OWNED, 2),
        ({"metadata": {"annotations": {ANNOTATION: "72"}, "generation": 3}, "spec": {"servers": 30}}, {}, 0),  # an echo
        ({"status": {"lastSync": "noon"}}, {}, 0),
    ],
)
def test_a_write_counts_only_for_the_changes_that_it_shows(body: Any, fields: dict[str, Any], answered: int) -> None:
    requests = change_twice()
    cause = write(requests, body, **fields)
    rest = write(requests, {"status": {"observedGeneration": 3}})
    assert (cause and cause.written_s, rest and rest.written_s) == [(None, 1.0), (1.0, 2.0), (1.0, None)][answered]


@pytest.mark.parametrize(
    ("reaction", "body", "is_reaction"),
    [
        ("status.lastSync", {"status": {"lastSync": "noon"}}, True),
        ("status.lastSync", {"status": {"observedGeneration": 3}}, False),
        ("status.phase=Done", {"status": {"phase": "Done"}}, True),
        ("status.phase=Done", {"status": {"phase": "Working"}}, False),
        ("condition=Ready", {"status": {"conditions": [READY]}}, True),
        ("condition=Ready", {"status": {"conditions": [{**READY, "observedGeneration": 1}]}}, False),
        ("condition=Ready=false", {"status": {"conditions": [READY, {"type": "Stalled", "status": "False"}]}}, False),
    ],
)
def test_the_user_can_name_what_a_reaction_is(reaction: str, body: Any, is_reaction: bool) -> None:
    requests = change_twice(reaction=reaction)
    assert write(requests, body, time_s=0.5) is None, "it was sent before the change"
    assert (write(requests, body) is not None) == is_reaction


def test_only_writes_that_no_change_explains_put_the_first_pass_in_doubt() -> None:
    requests = change_twice()
    write(requests, {"status": {"lastSync": "noon"}})
    assert (requests.untied, requests.list_uncaused_s()) == (1, [])
    write(requests, {"status": {"lastSync": "noon"}}, name="blog-000004")
    assert requests.list_uncaused_s() == [9.0]
    requests.has_restarted = True
    write(requests, {"status": {"lastSync": "noon"}}, name="blog-000005")
    assert requests.list_uncaused_s() == [9.0]


def test_the_metrics_of_all_queues_are_added() -> None:
    text = """# TYPE workqueue_depth gauge
workqueue_depth{controller="site",name="site",priority="0"} 3
workqueue_depth{controller="site",name="site",priority="-100"} 4
workqueue_work_duration_seconds_count{name="site"} 1.2e+06
workqueue_queue_duration_seconds_count{name="site"} 1.200002e+06
"""
    assert parse_reading(text, 1.0) == (1.0, 7, 1_200_000, "", 2)
    with pytest.raises(ValueError, match="no workqueue_depth"):
        parse_reading("go_goroutines 12", 1.0)
