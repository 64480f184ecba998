"""Asks the API server whether it accepts a change."""

from __future__ import annotations

from apiserver.client import Client, Object
from apiserver.errors import StatusError, ignoring
from apiserver.explore.properties.changes.derivation import Change
from apiserver.explore.properties.changes.fields import NOT_DESIRED_STATE
from apiserver.testing.operator.writes import REJECTIONS

NO_EFFECT = "the defaults undo it"


async def find_rejection(client: Client, resource: str, sample: Object, change: Change) -> str | None:
    """Tries a change in dry runs, which include CEL rules and admission webhooks.

    Args:
        client: A client of a cluster in which the sample exists, and the operator serves its webhooks.
        resource: The sample's resource, such as "example.com/v1/sites".
        sample: The sample, with its namespace if it has one.
        change: It must be valid both as an update and as a new object.

    Returns:
        The server's message if it rejects the change, NO_EFFECT if it would store the same, or else None.

    Raises:
        StatusError: The server could not decide, for example because a webhook did not respond.
    """
    name, namespace = sample["metadata"]["name"], sample["metadata"].get("namespace")
    stored = await client.get(resource, name, namespace)
    try:
        updated = await client.patch(resource, name, change.patch, namespace, dry_run=True)
        with ignoring("AlreadyExists"):  # the last check of a create
            await client.create(resource, change.changed, namespace, dry_run=True)
    except StatusError as error:
        if error.code not in REJECTIONS:
            raise
        return error.message
    is_same = all(stored.get(key) == updated.get(key) for key in {*stored, *updated} - {*NOT_DESIRED_STATE})
    for entries in ("labels", "annotations"):
        is_same = is_same and stored["metadata"].get(entries) == updated["metadata"].get(entries)
    return NO_EFFECT if is_same else None
