"""Decodes write requests: the options in the query, and the object in the body (JSON, YAML or protobuf).

JSON and YAML are read strictly, and unknown and duplicate fields are reported; protobuf has no way to name unknown fields. Large
bodies are decoded in a thread, so that other requests do not wait.

Upstream: apiserver/pkg/endpoints/handlers.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NamedTuple

from apiserver.errors import Cause, StatusError, bad_request, invalid, unsupported_media_type
from apiserver.features import is_enabled
from apiserver.objects.kinds.decoding import (
    FIELD_VALIDATIONS,
    WARN,
    check_type_meta,
    decode_body,
    decode_body_of,
    decode_options,
)
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import (
    LARGE_BYTES,
    Object,
    Type,
    check_object_count,
    decode_json,
    decode_patch,
    decode_yaml,
    encode,
    equal_json,
    forbidden,
    go_format,
    json_patch,
    merge_patch,
    missing,
    not_a_patch,
    not_supported,
    offload,
    parse_json,
    shorten_floats,
    split_api_version,
    strategic_merge,
    summarize_body,
    with_zero_values,
    wrap_integers,
    yaml_weight,
)
from apiserver.objects.meta import invalid as invalid_value
from apiserver.objects.protobuf import ProtobufError, decode_message, open_envelope
from apiserver.server.auth import ALWAYS_ALLOW, is_superuser
from apiserver.server.http.encoding.media import JSON, MEDIA_TYPES, PROTOBUF, YAML, parse_content_type
from apiserver.server.http.filters.access import find_denial
from apiserver.server.http.query import parse_dry_run
from apiserver.server.http.requests import Request
from apiserver.server.registry import MAX_MANAGER_BYTES, WriteOptions, drop_duplicate_owners, validate_field_manager

MAX_QUOTED_CHARS = 10_000
"""An error quotes this much of a patched object: all of a usual one, but not megabytes."""

# Options --------------------------------------------------------------------------------------------------------------


class WriteParameters(NamedTuple):
    """The options of a write. `field_validation` (Ignore, Warn or Strict) handles unknown and duplicate fields."""

    write: WriteOptions
    field_validation: str


def write_options(request: Request, kind: str, causes: Sequence[Cause] = ()) -> WriteParameters:
    """Parses the options of a write. Raises Invalid with all errors, including the earlier ones in `causes`.

    `kind` names the options in errors, such as "CreateOptions".
    """
    query = request.query
    all_causes = [*causes]
    manager = query.get("fieldManager", "")
    if manager:
        all_causes += validate_field_manager(manager, "fieldManager")
    dry_run = parse_dry_run(query) if "dryRun" in query else []
    if dry_run and {*dry_run} != {"All"}:
        all_causes.append(not_supported("dryRun", dry_run, ("All",)))
    field_validation = query.get("fieldValidation", "")
    if field_validation not in FIELD_VALIDATIONS:
        all_causes.append(not_supported("fieldValidation", field_validation, FIELD_VALIDATIONS))
    if all_causes:
        raise invalid("meta.k8s.io", kind, "", all_causes)
    needs_authorization = request.auth.authorizer is not ALWAYS_ALLOW and not is_superuser(request.user)
    # A PUT or an apply of a missing object creates it, which requires the `create` permission.
    find_create_denial = (
        partial(find_denial, request, "create") if needs_authorization and request.method != "POST" else None
    )
    options = WriteOptions(
        bool(dry_run),
        manager or _default_manager(request),
        request.user,
        find_create_denial,
        warn=request.warnings.append,
        annotations=request.annotations,
        verb=request.info.verb,
        query=query,
        is_admitted=request.is_admitted,
        content_type=request.headers.get("content-type", ""),
        body=request.body,
    )
    return WriteParameters(options, field_validation or WARN)


def _default_manager(request: Request) -> str:
    """Returns the default field manager: the client's User-Agent up to the first slash."""
    product = request.headers.get("user-agent", "").partition("/")[0]
    if not product.isprintable():
        product = "".join(char for char in product if char.isprintable())
    return product.encode()[:MAX_MANAGER_BYTES].decode(errors="ignore")


def patch_options(request: Request, patch: str) -> WriteParameters:
    """Parses the options of a patch. `patch` is the result of `patch_type`."""
    causes = []
    if patch == "apply":
        if not request.query.get("fieldManager"):
            causes.append(missing("fieldManager", "is required for apply patch"))
    elif "force" in request.query:
        causes.append(forbidden("force", "may not be specified for non-apply patch"))
    return write_options(request, "PatchOptions", causes)


# Media types ---------------------------------------------------------------------------------------------------------


def body_media(content_type: str, *, is_custom: bool = False) -> str:
    """Returns the format of a request body: JSON, YAML or PROTOBUF. Raises UnsupportedMediaType."""
    media_type = content_type or JSON
    if media_type not in MEDIA_TYPES:
        media_type = parse_content_type(media_type)
    accepted = MEDIA_TYPES[:2] if is_custom else MEDIA_TYPES
    if media_type not in accepted:
        raise unsupported_media_type(list(accepted))
    return media_type


PATCH_TYPES = {
    "application/json-patch+json": "json",
    "application/merge-patch+json": "merge",
    "application/strategic-merge-patch+json": "strategic",
    "application/apply-patch+yaml": "apply",
}


def patch_type(content_type: str, *, is_custom: bool) -> str:
    """Returns "json", "merge", "strategic" (not for custom resources) or "apply". Raises UnsupportedMediaType."""
    type_name = PATCH_TYPES.get(content_type.partition(";")[0])  # upstream compares the text, including case and spaces
    if is_custom and type_name in (None, "strategic"):
        raise unsupported_media_type([media for media, kind in PATCH_TYPES.items() if kind != "strategic"])
    if type_name is None:
        raise StatusError(415, "UnsupportedMediaType", "415: Unsupported Media Type", {})
    return type_name


# Objects --------------------------------------------------------------------------------------------------------------


def _decode_cost(body: bytes, media: str) -> int:
    """Returns the cost of decoding a body, as the equivalent number of bytes of JSON."""
    return yaml_weight(body) if media == YAML else len(body)


async def read_object(
    request: Request, resource: Resource, field_validation: str = WARN, known: Object | None = None
) -> Object:
    """Decodes the body of a create or an update, and drops duplicate owner references.

    `known` is the stored object. Subtrees of the body that equal those of `known` are not checked again: the result
    shares them with `known`, so they are read-only. Warnings are added to the request, and the client gets them even if
    the object is rejected. Raises BadRequest, UnsupportedMediaType or TooLarge.
    """
    media = body_media(request.headers.get("content-type", ""), is_custom=resource.is_custom)
    if media == PROTOBUF:
        obj = await offload(len(request.body), _decode, request.body, resource.schema_name, resource.kind)
        check_type_meta(obj, resource.group, resource.version, resource.kind)
        if known is not None:
            _share_equal_fields(obj, known)
        obj = with_zero_values(obj, resource.schema, known, sorts_maps=False)
    else:
        decode = partial(
            decode_body, resource, request.body, yaml=media == YAML, field_validation=field_validation, known=known
        )
        weight = _decode_cost(request.body, media)
        obj, warnings = decode() if weight <= LARGE_BYTES else await offload(weight, decode)
        request.warnings.extend(warnings)
    if "ownerReferences" in obj["metadata"]:
        drop_duplicate_owners(obj, request.warnings.append)
    return obj


def _share_equal_fields(obj: Object, known: Object) -> None:
    """Replaces the spec, the status and the managedFields of a decoded protobuf message with equal ones of `known`.

    Later steps recognize them by identity, and neither copy, default, compare nor encode them again.
    """
    for name in ("spec", "status"):
        if name in obj and name in known and equal_json(obj[name], known[name]):
            obj[name] = known[name]
    entries = known["metadata"].get("managedFields")
    if entries and "metadata" in obj and obj["metadata"].get("managedFields") == entries:
        obj["metadata"]["managedFields"] = entries


async def read_subresource_body(
    request: Request, schema_name: str, group: str, field_validation: str, other_versions: tuple[str, ...] = ()
) -> Object:
    """Decodes the body of a subresource whose kind is not a served resource, such as a Scale.

    `schema_name` is a name such as "autoscaling.v1.Scale", and `other_versions` lists other accepted versions. Raises BadRequest
    or UnsupportedMediaType.
    """
    _, version, kind = schema_name.split(".")
    media = body_media(request.headers.get("content-type", ""))
    weight, schema = _decode_cost(request.body, media), find_type(schema_name)
    if media == PROTOBUF:
        obj = await offload(weight, _decode, request.body, schema_name, kind)
        check_type_meta(obj, group, version, kind, other_versions)
        return with_zero_values(obj, schema)
    decoded = await offload(
        weight,
        decode_body_of,
        request.body,
        schema,
        group,
        version,
        kind,
        yaml=media == YAML,
        field_validation=field_validation,
        other_versions=other_versions,
    )
    request.warnings.extend(decoded.warnings)
    return decoded.obj


async def read_delete_options(request: Request) -> Object:
    """Decodes the DeleteOptions in the body; {} if it is empty. Raises BadRequest or UnsupportedMediaType."""
    if not request.body:
        return {}
    media = body_media(request.headers.get("content-type", ""))
    weight = _decode_cost(request.body, media)
    if media == PROTOBUF:
        obj = await offload(weight, _decode, request.body, "meta.v1.DeleteOptions", "DeleteOptions")
        if obj.get("kind", "DeleteOptions") != "DeleteOptions":
            raise bad_request(f'no kind "{obj["kind"]}" is registered for version "{obj.get("apiVersion", "v1")}"')
        return obj
    try:
        return await offload(weight, decode_options, request.body, yaml=media == YAML)
    except StatusError as error:
        if error.code == 500 and is_enabled("BadDeleteOptionsAreBadRequest"):
            raise bad_request(error.message) from None
        raise


def _decode(body: bytes, message: str, kind: str) -> Object:
    """Decodes the object in a protobuf envelope (runtime.Unknown). Raises BadRequest.

    The result has apiVersion and kind if the envelope has them.
    """
    try:
        envelope = open_envelope(body)
    except ProtobufError as error:
        description = f"the object provided is unrecognized (must be of type {kind}): {error} ({summarize_body(body)})"
        raise bad_request(description) from None
    type_meta = {
        name: value for name, value in (("apiVersion", envelope.api_version), ("kind", envelope.kind)) if value
    }
    if type_meta.get("kind", kind) != kind:
        return type_meta  # the caller rejects this type; the message cannot be decoded as `kind`
    try:
        obj = decode_message(message, envelope.message)
    except ProtobufError as error:
        version = split_api_version(envelope.api_version or "v1")[1]
        raise bad_request(f'{kind} in version "{version}" cannot be handled as a {kind}: {error}') from None
    check_object_count(obj, len(envelope.message) // 2)  # an empty object takes two bytes
    return {**type_meta, **obj}


# Patches --------------------------------------------------------------------------------------------------------------


class Patch(NamedTuple):
    """A decoded patch.

    Attributes:
        apply: Returns the patched object.
        duplicates: The duplicate fields in the patch.
        quoted: The value to quote in error messages, or None for the patched object.
    """

    apply: Callable[[Object], Any]
    duplicates: tuple[str, ...]
    quoted: Any = None

    def rejection(self, error: StatusError, old: Object) -> StatusError:
        """Returns the error for a patch whose result is not valid; `error` was raised when the result was decoded."""
        if error.code != 400:
            return error
        detail = error.message.partition(" cannot be handled as a ")[2].partition(": ")[2] or error.message
        if self.quoted is None:
            shown = encode(self.apply(old)).decode()
        else:
            shown = go_format(self.quoted)
            detail = getattr(error.__cause__, "converted", detail)
        return invalid("", "", "", [invalid_value("patch", shown[:MAX_QUOTED_CHARS], detail)])


async def read_patch(kind: str, body: bytes, schema: Type | None) -> Patch:
    """Decodes a patch of the type "json", "merge" or "strategic". Raises BadRequest for an invalid body."""
    try:
        patch = await offload(len(body), _read_patch, kind, body, schema)
    except StatusError as error:
        if error.code == 400 and is_enabled("PatchErrorsReworded"):  # Upstream checks the syntax first.
            await offload(len(body), parse_json, body, lambda _: bad_request("invalid JSON patch"))
        raise
    unused = [patch]

    def apply(old: Object) -> Any:
        # The result shares values with the patch, and gets defaults and node ports. A retry must not see those.
        return (unused.pop() if unused else _read_patch(kind, body, schema)).apply(old)

    return Patch(apply, patch.duplicates, patch.quoted)


def _read_patch(kind: str, body: bytes, schema: Type | None) -> Patch:
    if kind == "json":
        operations = parse_json(body, not_a_patch)
        return Patch(lambda old: json_patch(old, operations), ())
    if kind == "strategic":
        decoded = decode_patch(body, bad_request)
        patch = _with_integers(decoded.obj) if _WHOLE_FLOAT.search(body) else decoded.obj
        if schema is not None and _LONG_INTEGER.search(body):
            patch = wrap_integers(patch, schema)
        return Patch(lambda old: strategic_merge(old, patch, schema), decoded.duplicates, patch)
    decoded = decode_patch(body, not_a_patch)
    return Patch(lambda old: merge_patch(old, decoded.obj), decoded.duplicates)


_LONG_INTEGER = re.compile(rb":\s*-?[0-9]{10}")
_WHOLE_FLOAT = re.compile(rb"[:\[,]\s*-?[0-9]+(\.0+|[eE]\+?[0-9]+)\s*[,}\]]")


def _with_integers(value: Any) -> Any:
    """Converts numbers such as 3.0 to integers. This applies only to strategic merge patches."""
    if isinstance(value, dict):
        return {name: _with_integers(member) for name, member in value.items()}
    if isinstance(value, list):
        return list(map(_with_integers, value))
    return int(value) if isinstance(value, float) and value.is_integer() else value


_DIFFERS_IN_YAML = re.compile(rb"\x7f|\xc2[\x80-\x9f]|\xe2\x80[\xa8\xa9]|\xef\xbf[\xbe\xbf]|\\u[dD][89a-fA-F]|\\/")
"""Valid JSON that YAML rejects or reads differently: control characters, Unicode line breaks and some escapes."""
_DETACHED_COLON = re.compile(rb'"[ \t]*+[\r\n]\s*+:')
"""In YAML, a key and its colon must be on the same line."""
MAX_YAML_KEY_CHARS = 1024
"""The limit of the YAML specification for an implicit key, including its quotes."""
_LONG_KEY = re.compile(rb'"[^"]{%d,}+":' % (MAX_YAML_KEY_CHARS - 1))


async def read_apply_configuration(request: Request, field_validation: str) -> Object:
    """Decodes the YAML or JSON body of a server-side apply. Adds warnings to the request. Raises BadRequest."""
    body = request.body
    try:
        config, warnings = await offload(yaml_weight(body), _read_configuration, body, field_validation)
    except StatusError as error:
        if error.code == 400 and is_enabled("PatchErrorsReworded"):
            raise bad_request(_reword_apply_error(error.message, body)) from None
        raise
    request.warnings.extend(warnings)
    return config


def _reword_apply_error(message: str, body: bytes) -> str:
    """Upstream first converts the body to JSON for the audit log, unless it begins like JSON."""
    summary, _, detail = message.partition(" YAML: ")
    if summary == "error decoding" and "error converting YAML" in detail and not body.lstrip().startswith(b"{"):
        summary = "error encoding"
    return f"{summary} patch: {detail}"


def _has_long_key(body: bytes) -> bool:
    """Returns whether JSON may have a key that is too long for YAML. Such a key covers a whole block of half its size."""
    block = MAX_YAML_KEY_CHARS // 2 - 1
    for start in range(0, len(body) - block, block):
        if body.find(b'"', start, start + block) < 0:
            return _LONG_KEY.search(body) is not None
    return False


def _differs_in_yaml(body: bytes) -> bool:
    if b"\n" in body and _DETACHED_COLON.search(body):
        return True
    if body.isascii() and b"\x7f" not in body and b"\\" not in body:
        return False  # hot path: the search takes as long as parsing the body
    # An escaped backslash begins no other escape. In the patterns of large CRDs, one often precedes a slash.
    return _DIFFERS_IN_YAML.search(body.replace(rb"\\", b"_")) is not None


def _read_configuration(body: bytes, field_validation: str) -> tuple[Object, list[str]]:
    is_json = body[:1] == b"{" and not _differs_in_yaml(body) and not _has_long_key(body)
    try:
        decoded = decode_json(body) if is_json else decode_yaml(body)
        if decoded.duplicates:
            decoded = decode_yaml(body)  # YAML errors have line numbers
    except StatusError as error:
        if error.code != 400:
            raise
        if not is_json:
            raise bad_request(f"error decoding YAML: {error.message}") from None
        try:
            decoded = decode_yaml(body)  # YAML may begin with a brace, too
        except StatusError as other:
            raise bad_request(f"error decoding YAML: {other.message}") from None
    shorten_floats(decoded.obj)  # because Kubernetes reads even JSON as YAML here
    if not decoded.duplicate_errors or field_validation == "Ignore":
        return decoded.obj, []
    if field_validation == "Strict":
        duplicates = "".join(f"\n  {line}" for line in decoded.duplicate_errors)
        description = f"error converting YAML to JSON: yaml: unmarshal errors:{duplicates}"
        raise bad_request(f"error strict decoding YAML: {description}")
    return decoded.obj, list(decoded.duplicate_errors)
