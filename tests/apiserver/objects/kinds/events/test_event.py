"""Validation, table rows, conversion and field selectors of Event (events.k8s.io/v1)."""

from __future__ import annotations

import pytest

from apiserver.objects.meta import deep_copy, parse_field_selector
from tests.apiserver.objects.kinds.cases import accepted, find, rows

test_accepted = accepted("""
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: e2}
regarding: {kind: Pod, name: n, namespace: default}
reason: x
note: y
type: Normal
action: Binding
reportingController: default-scheduler
reportingInstance: h
eventTime: "2026-01-01T00:00:00.000000Z"
""")

test_rows = rows(
    "events.k8s.io/v1 events",
    (
        {
            "regarding": {"kind": "Pod", "name": "p"},
            "note": "m",
            "reason": "R",
            "type": "Normal",
            "eventTime": "2023-11-14T22:12:20.000000Z",
        },
        ["60s", "Normal", "R", "pod/p", "m"],
    ),
)


EVENTS, CORE_EVENTS = find("events.k8s.io/v1 events"), find("v1 events")

EVENT = {
    "apiVersion": "events.k8s.io/v1",
    "kind": "Event",
    "metadata": {"name": "x", "namespace": "default"},
    "eventTime": "2026-01-02T03:04:05.000006Z",
    "regarding": {"kind": "Pod", "name": "p", "namespace": "default"},
    "related": {"kind": "Node", "name": "n"},
    "note": "m",
    "reason": "R",
    "action": "A",
    "type": "Normal",
    "reportingController": "c/x",
    "reportingInstance": "i",
    "series": {"count": 2, "lastObservedTime": "2026-01-02T03:04:05.000006Z"},
    "deprecatedSource": {"component": "old"},
    "deprecatedCount": 2,
    "deprecatedFirstTimestamp": "2026-01-02T03:04:05Z",
    "deprecatedLastTimestamp": "2026-01-02T03:04:06Z",
}


def test_conversion_to_core_events_keeps_all_fields():
    assert EVENTS.stored is CORE_EVENTS
    core = EVENTS.to_hub(deep_copy(EVENT))
    assert core["apiVersion"] == "v1"
    assert (core["involvedObject"]["name"], core["message"], core["reportingComponent"]) == ("p", "m", "c/x")
    assert (core["source"], core["count"], core["firstTimestamp"]) == ({"component": "old"}, 2, "2026-01-02T03:04:05Z")
    assert EVENTS.from_hub(core) == EVENT


@pytest.mark.parametrize(
    ("change", "fields"),
    [
        ({"series": {**EVENT["series"], "count": 3}}, []),
        ({"series": {**EVENT["series"], "count": 1}}, ["series.count"]),
        ({"note": "other", "deprecatedCount": 3}, ["message", "count"]),
        ({"reportingController": "c/y"}, ["reportingController"]),
    ],
)
def test_an_update_may_change_only_the_series(change, fields):
    assert [cause.field for cause in EVENTS.validate_change({**EVENT, **change}, EVENT)] == fields


@pytest.mark.parametrize("selector", ["regarding.name=p", "reportingController=c/x", "reason=R", "type=Normal"])
def test_field_selectors_use_the_field_names_of_this_version(selector: str):
    stored = EVENTS.to_hub(deep_copy(EVENT))
    assert EVENTS.bind_field_selector(parse_field_selector(selector))(stored)
    assert not EVENTS.bind_field_selector(parse_field_selector(selector.replace("=", "!=")))(stored)


def test_the_core_group_omits_the_count_of_a_series_if_it_is_zero():
    event = {"metadata": {"name": "e"}, "series": {"count": 0, "lastObservedTime": None}}
    assert EVENTS.to_hub(event)["series"] == {"lastObservedTime": None}
