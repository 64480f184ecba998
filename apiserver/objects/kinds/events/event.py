"""Event (events.k8s.io/v1): the events of the core group, with new names for some fields.

This is a view: events are stored in the form of the core group.

Upstream: pkg/apis/events.
"""

from __future__ import annotations

from apiserver.errors import Causes
from apiserver.objects.kinds.core.event import RESOURCE as CORE_EVENTS
from apiserver.objects.kinds.core.event import validate_any_event
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.resource import HubConversion
from apiserver.objects.meta import Object, invalid, missing

# The field names that differ: (in this group, in the core group).
_NAMES = (
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("reportingController", "reportingComponent"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
)


def _to_core(event: Object) -> Object:
    event |= {core_name: event.pop(name) for name, core_name in _NAMES if name in event}
    return event | {"apiVersion": "v1"}


def _from_core(event: Object) -> Object:
    event |= {name: event.pop(core_name) for name, core_name in _NAMES if core_name in event}
    return event | {"apiVersion": "events.k8s.io/v1"}


def _default(event: Object) -> None:
    core = _to_core(event)
    CORE_EVENTS.defaults(core)
    event |= _from_core(core)


def _validate(event: Object) -> Causes:
    """Validates an event, which must have the new form. As in Kubernetes, errors name the core group's fields."""
    event = _to_core(dict(event))
    series, event_type = event.get("series"), event.get("type", "")
    yield from validate_any_event(event, "reportingController")
    if series is not None:
        if series.get("count", 0) < 2:
            yield invalid("series.count", "", "should be at least 2")
        if not series.get("lastObservedTime"):
            yield missing("series.lastObservedTime")
    if event.get("eventTime") is None:
        yield missing("eventTime")
    if event_type not in ("Normal", "Warning"):
        yield invalid("type", "", f"has invalid value: {event_type}")
    deprecated = [field for field in ("firstTimestamp", "lastTimestamp", "count") if event.get(field)]
    deprecated += ["source"] if any((event.get("source") or {}).values()) else []
    yield from (invalid(field, "", "needs to be unset") for field in deprecated)


RESOURCE = declare(
    "events.k8s.io/v1 events",
    create_on_update=True,
    is_garbage_collected=False,
    hub=HubConversion(CORE_EVENTS, _to_core, _from_core, has_own_rules=True),
    defaults=_default,
    validate=_validate,
    field_labels={
        label.replace("involvedObject.", "regarding.").replace("reportingComponent", "reportingController"): read
        for label, read in CORE_EVENTS.field_labels.items()
        if label != "source"
    },
)
