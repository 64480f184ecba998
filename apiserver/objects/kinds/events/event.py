"""Event (events.k8s.io/v1): the events of the core group, with new names for some fields.

Events are stored as core/v1 objects, and converted to and from this version.

Upstream: pkg/apis/events.
"""

from __future__ import annotations

from typing import cast

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.core.event import RESOURCE as CORE_EVENTS
from apiserver.objects.kinds.core.event import validate_common_event_fields, without_zero_times
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.metadata import Validator, validate_metadata_update
from apiserver.objects.kinds.resource import HubConversion
from apiserver.objects.kinds.strategy import no_causes
from apiserver.objects.meta import Object, check_path_segment, immutable, invalid, missing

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
# The fields that an update may not change, with their names in the core group and their zero values.
_IMMUTABLE: Object = {
    "involvedObject": {}, "reason": "", "message": "", "source": {}, "firstTimestamp": None, "lastTimestamp": None, "count": 0,
    "type": "", "eventTime": None, "action": "", "related": None, "reportingComponent": "", "reportingInstance": "",
}  # fmt: skip


def _to_core(event: Object) -> Object:
    event |= {core_name: event.pop(name) for name, core_name in _NAMES if name in event}
    if event.get("series") and event["series"].get("count") == 0:  # only the core group omits it
        event["series"] = {name: value for name, value in event["series"].items() if name != "count"}
    return event | {"apiVersion": "v1"}


def _from_core(event: Object) -> Object:
    event |= {name: event.pop(core_name) for name, core_name in _NAMES if core_name in event}
    for name in ("reportingController", "reportingInstance"):  # only this group omits them if they are empty
        if not event.get(name):
            event.pop(name, None)
    return event | {"apiVersion": "events.k8s.io/v1"}


def _core_copy(event: api.EventsV1Event) -> api.Event:
    return cast(api.Event, _to_core(dict(event)))


def _validate(sent: api.EventsV1Event) -> Causes:
    """Validates a new event, which must have eventTime. As in Kubernetes, errors name the core group's fields."""
    event = _core_copy(sent)
    event_type = event.get("type", "")
    yield from validate_common_event_fields(event, "reportingController")
    yield from _validate_series(event.get("series"))
    if event.get("eventTime") is None:
        yield missing("eventTime")
    if event_type not in ("Normal", "Warning"):
        yield invalid("type", "", f"has invalid value: {event_type}")
    deprecated = [field for field in ("firstTimestamp", "lastTimestamp", "count") if event.get(field)]
    deprecated += ["source"] if any((event.get("source") or {}).values()) else []
    yield from (invalid(field, "", "needs to be unset") for field in deprecated)


def _validate_series(series: api.EventSeries | None) -> Causes:
    if series is not None:
        if series.get("count", 0) < 2:
            yield invalid("series.count", "", "should be at least 2")
        if not series.get("lastObservedTime"):
            yield missing("series.lastObservedTime")


_METADATA = Validator(no_causes, check_path_segment, namespaced=True)


def _validate_change(sent: api.EventsV1Event, stored: api.EventsV1Event) -> Causes:
    """Validates an update, which may change only metadata and series (upstream: ValidateEventUpdate).

    The event need not have eventTime, because it may have been created in the core group.
    """
    event, old = _core_copy(sent), _core_copy(stored)
    yield from _METADATA.metadata(event)
    yield from validate_common_event_fields(event, "reportingController")
    yield from validate_metadata_update(event["metadata"], old["metadata"])
    if event.get("series") != old.get("series"):
        yield from _validate_series(event.get("series"))
    event = without_zero_times(event)
    for field, zero in _IMMUTABLE.items():
        value = event.get(field) or zero
        if value != (old.get(field) or zero):
            yield immutable(field.replace("reportingComponent", "reportingController"), value)


RESOURCE = declare(
    "events.k8s.io/v1 events",
    api.EventsV1Event,
    create_on_update=True,
    is_garbage_collected=False,
    hub=HubConversion(CORE_EVENTS, _to_core, _from_core, has_own_strategy=True),
    validate=_validate,
    as_encoded=without_zero_times,
    validate_change=_validate_change,
    field_labels={
        label.replace("involvedObject.", "regarding.").replace("reportingComponent", "reportingController"): read
        for label, read in CORE_EVENTS.field_labels.items()
        if label != "source"
    },
)
