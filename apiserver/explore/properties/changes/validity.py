"""Whether a changed sample is valid: by its schema, as a pod, and in a dry run."""

from __future__ import annotations

from typing import TYPE_CHECKING

from apiserver.client import Client, Object
from apiserver.errors import StatusError, ignoring
from apiserver.explore.properties.changes.fields import NOT_DESIRED_STATE, Field
from apiserver.explore.properties.changes.meaning import is_pod_spec
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.custom.decoding import decode_embedded, validate_embedded
from apiserver.objects.kinds.pod_template.template import default_pod_spec, validate_pod_spec
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, DefaultsBudget, decode_typed, deep_copy
from apiserver.objects.meta.structural import Schema, find_causes, find_duplicates, prune, set_defaults

if TYPE_CHECKING:
    from apiserver.explore.properties.changes.derivation import Change

REJECTIONS = (400, 403, 422)
"""The statuses with which validation and admission reject an object."""
NO_EFFECT = "the defaults undo it"


def read_schema(source: Object) -> Schema:
    with using_features(find_features(DEFAULT_VERSION)):
        return Schema(source)


def list_problems(sample: Object, schema: Schema) -> set[str]:
    """Returns what is wrong with a sample, as far as that is known without a server. A change must add nothing to it.

    A CRD has only the structure of a pod template. The rules of pods apply when the operator creates one.
    """
    obj, unknown = deep_copy(sample), list[str]()
    with using_features(find_features(DEFAULT_VERSION)):
        prune(obj, schema, unknown, is_resource=True)
        set_defaults(obj, schema, DefaultsBudget())
        causes = decode_embedded(obj, schema, unknown) or validate_embedded(obj, schema)
        causes += [*find_causes(obj, schema), *find_duplicates(obj, schema)]
        for field in filter(is_pod_spec, Field(None, "", "", obj, None).walk()):
            spec = deep_copy(field.value)
            try:
                decode_typed(spec, find_type("core.v1.PodSpec"))
            except DecodeError:
                unknown.append(field.path)
            else:
                default_pod_spec(spec)
                causes += validate_pod_spec(spec, field.path)
    return {*unknown, *(f"{cause.field}: {cause.reason}" for cause in causes)}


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
    return NO_EFFECT if is_same else None
