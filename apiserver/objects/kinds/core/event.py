"""Event (v1): reports what happened to an object. It is deleted after an hour.

The same events are also served as events.k8s.io/v1.

Upstream: pkg/apis/core/validation/events.go, pkg/registry/core/event.
"""

from __future__ import annotations

from typing import Any

from apiserver.errors import Causes
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import label_name
from apiserver.objects.kinds.resource import field_reader
from apiserver.objects.kinds.strategy import MutableObject
from apiserver.objects.kinds.tables import NAME, Table, name_of
from apiserver.objects.meta import ZERO_TIMES, Column, age, check_path_segment, invalid, missing


def validate_common_event_fields(event: api.Event, controller: str) -> Causes:
    """Validates an event of either API group. `controller` is the group's name for the field reportingComponent.

    An event is in the namespace of its object; events of cluster-scoped objects are in "default". A new-style
    event, which has `eventTime`, may also be in "kube-system", or refer to an object in another namespace.
    """
    involved = (event.get("involvedObject") or {}).get("namespace", "")
    namespace, is_new = event["metadata"].get("namespace", ""), event.get("eventTime") is not None
    allowed = (involved or "default",) if not is_new else (namespace,) if involved else ("default", "kube-system")
    if namespace not in allowed:
        yield invalid("involvedObject.namespace", involved, "does not match event.namespace")
    if not is_new:  # old-style events have no other rules
        return
    component = event.get("reportingComponent") or ""
    if not component:
        yield missing(controller)
    yield from label_name(component, controller)
    for field in ("reportingInstance", "action", "reason"):
        if not event.get(field):
            yield missing(field)
        elif len(event[field].encode()) > 128:
            yield invalid(field, "", "can have at most 128 characters")
    if len((event.get("message") or "").encode()) > 1024:
        yield invalid("message", "", "can have at most 1024 characters")


_TIMES = (
    "eventTime",
    "firstTimestamp",
    "lastTimestamp",
    "deprecatedFirstTimestamp",
    "deprecatedLastTimestamp",
    "lastObservedTime",
)


def without_zero_times(event: MutableObject) -> MutableObject:
    """Returns an event of either API group, or its series, with null in place of Go's zero time.

    Validation takes a zero time that a client has spelled out for a set one, because Go gives it a time zone.
    """
    for field in _TIMES:
        if event.get(field) in ZERO_TIMES:
            event = {**event, field: None}
    if event.get("series"):
        event = {**event, "series": without_zero_times(event["series"])}
    return event


_COLUMNS = (
    Column("Last Seen"),
    Column("Type"),
    Column("Reason"),
    Column("Object"),
    Column("Subobject", priority=1),
    Column("Source", priority=1),
    Column("Message"),
    Column("First Seen", priority=1),
    Column("Count", priority=1),
    NAME.column._replace(priority=1),
)


def _row(event: api.Event, now: float) -> list[Any]:
    involved, source, series = event.get("involvedObject") or {}, event.get("source") or {}, event.get("series")
    first = event.get("firstTimestamp") or event.get("eventTime")
    last = event.get("lastTimestamp") or first
    count = event.get("count") or 1
    if series:
        last, count = series.get("lastObservedTime"), series.get("count", 0)
    component = source.get("component") or event.get("reportingComponent") or ""
    instance = source.get("host") or event.get("reportingInstance")
    kind = involved.get("kind", "").lower()
    return [
        age(last, now),
        event.get("type", ""),
        event.get("reason", ""),
        f"{kind}/{involved['name']}" if involved.get("name") else kind,
        involved.get("fieldPath", ""),
        f"{component}, {instance}" if instance else component,
        event.get("message", "").strip(),
        age(first, now),
        count,
        name_of(event),
    ]


RESOURCE = declare(
    "v1 events",
    api.Event,
    table=Table(_COLUMNS, _row),
    create_on_update=True,
    is_garbage_collected=False,
    check_name=check_path_segment,
    any_finalizer=True,
    as_encoded=without_zero_times,
    field_labels={
        **{
            f"involvedObject.{field}": field_reader("involvedObject", field)
            for field in ("kind", "namespace", "name", "uid", "apiVersion", "resourceVersion", "fieldPath")
        },
        "reason": field_reader("reason"),
        "reportingComponent": field_reader("reportingComponent"),
        "source": lambda event: (event.get("source") or {}).get("component") or event.get("reportingComponent") or "",
        "type": field_reader("type"),
    },
    validate=lambda event: validate_common_event_fields(event, "reportingComponent"),
)
