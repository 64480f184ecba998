"""ControllerRevision (apps/v1): a snapshot of a DaemonSet's or StatefulSet's template, for rollbacks.

Upstream: pkg/registry/apps/controllerrevision.
"""

from __future__ import annotations

from apiserver.errors import Cause
from apiserver.objects import api
from apiserver.objects.kinds.declare import declare
from apiserver.objects.kinds.fields import immutable_fields, not_negative
from apiserver.objects.kinds.metadata import is_new
from apiserver.objects.kinds.resource import RawField
from apiserver.objects.kinds.tables import AGE, NAME, NONE, column, table_of
from apiserver.objects.meta import missing


def _validate(revision: api.ControllerRevision) -> list[Cause]:
    causes, data = not_negative(revision.get("revision"), "revision"), revision.get("data")
    if not is_new(revision):
        return causes
    if data is None:
        causes.append(missing("data", "data is mandatory"))
    elif not isinstance(data, dict):
        causes.append(missing("data", "data must be a valid JSON object"))
    return causes


def _controller(revision: api.ControllerRevision) -> str:
    owners = revision["metadata"].get("ownerReferences") or ()
    owner = next((owner for owner in owners if owner.get("controller")), None)
    if owner is None:
        return NONE
    group, kind = owner.get("apiVersion", "").rpartition("/")[0], owner.get("kind", "").lower()
    return f"{kind}.{group}/{owner.get('name')}" if group else f"{kind}/{owner.get('name')}"


RESOURCE = declare(
    "apps/v1 controllerrevisions",
    api.ControllerRevision,
    table=table_of(
        NAME,
        column("Controller", _controller, description="Controller of the object"),
        column("Revision", "revision", 0),
        AGE,
    ),
    raw_fields=(RawField("data", immutable="data"),),
    validate=_validate,
    validate_update=immutable_fields("data"),
)
