"""The event recorder: duplicates are counted, similar events are aggregated, and all are rate-limited as in client-go."""

from __future__ import annotations

from unittest.mock import AsyncMock
from uuid import UUID

import pytest

from apiserver.client import EventRecorder
from apiserver.client.events import MAX_QUEUED
from apiserver.errors import ServerUnreachableError, StatusError, service_unavailable

POD = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "p", "namespace": "default", "uid": "u"}}


@pytest.fixture
def recorder(client, clock) -> EventRecorder:
    return EventRecorder(client, component="tester", clock=clock)


def numbered_pod(number: int) -> dict:
    return {**POD, "metadata": {**POD["metadata"], "name": f"p-{number}", "uid": f"u-{number}"}}


async def test_a_repeated_event_increases_the_count(recorder, api):
    for _ in range(3):
        recorder.event(POD, "Warning", "Failed", "it did not work")
    recorder.event(POD, "Warning", "Failed", "it did not work either")
    await recorder.flushed()
    counts = {event["message"]: event["count"] for event in api.all("events")}
    assert counts == {"it did not work": 3, "it did not work either": 1}
    event = api.all("events")[0]
    involved = {"kind": "Pod", "apiVersion": "v1", "name": "p", "namespace": "default", "uid": "u"}
    assert event["involvedObject"] == involved
    assert event["source"] == {"component": "tester"} and event["metadata"]["name"].startswith("p.")


async def test_two_recorders_lose_no_event_while_the_time_stands_still(client, clock, api):
    for component in ("first", "second"):
        recorder = EventRecorder(client, component=component, clock=clock)
        recorder.event(POD, "Normal", "Seen", f"by the {component}")
        await recorder.flushed()
    assert sorted(event["message"] for event in api.all("events")) == ["by the first", "by the second"]


async def test_an_instance_writes_events_of_the_newer_form(client, clock, api):
    recorder = EventRecorder(client, component="tester", clock=clock, instance="tester-1")
    recorder.event(POD, "Warning", "Failed", "it did not work", action="Trying")
    await recorder.flushed()
    clock.advance(1.5)
    recorder.event(POD, "Warning", "Failed", "it did not work", action="Trying")
    await recorder.flushed()
    (event,) = api.all("events")
    assert (event["eventTime"], event["reportingInstance"]) == ("2023-11-14T22:13:20.000000Z", "tester-1")
    assert event["series"] == {"count": 2, "lastObservedTime": "2023-11-14T22:13:21.500000Z"}
    assert "count" not in event and (event["firstTimestamp"], event["lastTimestamp"], event["source"]) == (
        None,
        None,
        {},
    )


async def test_events_that_repeat_a_waiting_one_are_written_with_it(recorder, api):
    def writes() -> int:
        return sum("events" in request for request in api.requests)

    for count in (4, 7):
        before = writes()
        for _ in range(count):
            recorder.event(POD, "Warning", "Failed", "it did not work")
        await recorder.flushed()
        assert writes() == before + 1
    assert [event["count"] for event in api.all("events")] == [11]


@pytest.mark.parametrize("name", ["a" * 253, "system:web"], ids=["long", "colon"])
async def test_an_event_is_named_by_a_uuid_if_the_name_of_its_object_is_unfit(recorder, api, name):
    recorder.event({**POD, "metadata": {**POD["metadata"], "name": name}}, "Normal", "Long", "")
    await recorder.flushed()
    (event,) = api.all("events")
    assert event["involvedObject"]["name"] == name
    assert UUID(event["metadata"]["name"])


async def test_an_event_is_written_when_the_server_can_be_reached_again(recorder, api, eventually, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(api, "request", AsyncMock(side_effect=ServerUnreachableError("no route to host")))
        recorder.event(POD, "Normal", "Kept", "")
        await eventually(lambda: api.request.await_count > 2, step_s=1)
    await eventually(lambda: [event["reason"] for event in api.all("events")] == ["Kept"], step_s=1)


async def test_an_event_that_cannot_be_stored_is_dropped(recorder, api):
    api.fail("POST", service_unavailable("no"))
    recorder.event(POD, "Normal", "Lost", "")
    recorder.event(POD, "Normal", "Kept", "")
    await recorder.flushed()
    assert [event["reason"] for event in api.all("events")] == ["Kept"]


async def test_new_events_are_dropped_while_the_queue_is_full(recorder, caplog):
    for number in range(MAX_QUEUED + 100):
        recorder.event(numbered_pod(number), "Normal", "Flood", "")
    assert caplog.text.count("new ones are dropped") == 1
    await recorder.close()


async def test_the_tenth_similar_event_and_further_ones_are_aggregated(recorder, api):
    for number in range(15):
        recorder.event(POD, "Normal", "SuccessfulCreate", f"Created pod: r-{number}")
    await recorder.flushed()
    events = api.all("events")
    assert len(events) == 10
    combined = events[-1]
    assert combined["message"] == "(combined from similar events): Created pod: r-14" and combined["count"] == 6


async def test_events_about_one_object_are_rate_limited(recorder, api, clock):
    """The rate limit is a burst of 25, and then one event every 5 minutes."""
    for number in range(60):
        recorder.event(POD, "Normal", f"Reason{number}", "")
    await recorder.flushed()
    assert len(api.all("events")) == 25
    clock.advance(301.0)
    for number in range(3):
        recorder.event(POD, "Normal", f"Later{number}", "")
    await recorder.flushed()
    assert len(api.all("events")) == 26


async def test_normal_events_do_not_use_up_the_limit_of_warnings(recorder, api):
    for number in range(40):
        recorder.event(POD, "Normal", "SuccessfulCreate", f"Created pod: r-{number}")
    recorder.event(POD, "Warning", "FailedCreate", "exceeded quota")
    await recorder.flushed()
    assert api.all("events")[-1]["reason"] == "FailedCreate"


async def test_the_limit_does_not_affect_other_objects(recorder, api):
    for number in range(40):
        recorder.event(numbered_pod(number), "Normal", "SuccessfulCreate", "")
    await recorder.flushed()
    assert len(api.all("events")) == 40


@pytest.mark.parametrize(
    ("error", "is_logged"),
    [
        (StatusError(422, "Invalid", "action: Required value"), True),
        (StatusError(403, "Forbidden", "cannot create events"), True),
        (StatusError(403, "Forbidden", "being terminated", {"causes": [{"reason": "NamespaceTerminating"}]}), False),
    ],
)
async def test_a_rejected_event_is_logged_unless_its_namespace_terminates(recorder, api, caplog, error, is_logged):
    api.fail("events", error)
    recorder.event(POD, "Normal", "Done", "it worked")
    await recorder.flushed()
    assert (error.message in caplog.text) == is_logged
