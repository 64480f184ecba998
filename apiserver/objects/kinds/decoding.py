"""Decodes request bodies, with Kubernetes' server-side field validation of unknown and duplicate fields.

    obj, warnings = decode_body(PODS, body, field_validation="Warn")

A body may omit apiVersion and kind; values other than the resource's are rejected. Unknown and duplicate fields are
dropped. The query parameter fieldValidation decides how they are reported: Ignore (not at all), Warn (in Warning
headers; the default) or Strict (BadRequest). A value of the wrong type is always a BadRequest.

Upstream: apiserver/pkg/endpoints/handlers/create.go, apimachinery/pkg/runtime/serializer/json.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from apiserver.errors import StatusError, bad_request
from apiserver.errors import invalid as invalid_object
from apiserver.objects.kinds.resource import Resource
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import (
    Decoded,
    DecodeError,
    Type,
    decode_changed,
    decode_json,
    decode_typed,
    decode_yaml,
    go_quote,
    invalid,
    join_api_version,
    split_api_version,
    summarize_body,
)

IGNORE = "Ignore"
WARN = "Warn"
STRICT = "Strict"
FIELD_VALIDATIONS = ("", IGNORE, STRICT, WARN)
"""Values of the query parameter fieldValidation; "" means Warn."""


class Body(NamedTuple):
    """An object in canonical form, without defaults, and the warnings for the client."""

    obj: dict[str, Any]
    warnings: list[str]


def decode_body(
    resource: Resource,
    body: bytes,
    *,
    yaml: bool = False,
    field_validation: str = WARN,
    known: dict[str, Any] | None = None,
) -> Body:
    """Decodes the body of a create or an update of the resource. Raises BadRequest or RequestEntityTooLarge.

    `known` is the stored object, as in `decode_object`.
    """
    decoded = decode_body_of(
        body,
        resource.schema,
        resource.group,
        resource.version,
        resource.kind,
        yaml=yaml,
        field_validation=field_validation,
        is_custom=resource.is_custom,
        known=known,
    )
    decoded.obj.setdefault("metadata", {})
    return decoded


def decode_options(body: bytes, kind: str = "DeleteOptions", *, yaml: bool = False) -> dict[str, Any]:
    """Decodes the options of a request, such as DeleteOptions. Their apiVersion may be that of any group.

    Raises BadRequest for invalid syntax, and as upstream a 500 for a value of the wrong type.
    """
    decoded = (decode_yaml if yaml else decode_json)(body, kind, allows_null=True)
    if any(path.partition(".")[0] == "preconditions" for path in decoded.duplicates):
        raise bad_request("duplicate field in preconditions")  # Go merges them; keeping only the last would lose one
    obj = decoded.obj
    type_meta = {}
    for name, value in obj.items():
        # Go finds the type with a decoder that ignores case.
        if name.lower() not in ("kind", "apiversion") or value is None:
            continue
        if not isinstance(value, str):
            why = f"json: cannot unmarshal into Go struct field .{name} of type string"
            raise StatusError(500, "", f"couldn't get version/kind; json parse error: {why}")
        type_meta[name.lower()] = value
    api_version = type_meta.get("apiversion") or "v1"
    if api_version.count("/") > 1:
        raise StatusError(500, "", f"unexpected GroupVersion string: {api_version}")
    version = split_api_version(api_version)[1]
    if not version and api_version != "/":
        raise StatusError(500, "", f"Object 'apiVersion' is missing in '{body.decode(errors='replace')}'")
    if type_meta.get("kind") not in (None, "", kind):
        raise StatusError(500, "", f'no kind "{type_meta["kind"]}" is registered for version "{api_version}"')
    try:
        decode_typed(obj, find_type(f"meta.v1.{kind}"))
    except DecodeError as error:
        raise StatusError(500, "", str(error)) from None
    return obj


def decode_body_of(
    body: bytes,
    schema: Type,
    group: str,
    version: str,
    kind: str,
    *,
    yaml: bool = False,
    field_validation: str = WARN,
    is_custom: bool = False,
    other_versions: tuple[str, ...] = (),
    known: dict[str, Any] | None = None,
) -> Body:
    """Decodes a body whose type is not that of a resource, such as Eviction and Scale. Raises BadRequest.

    `other_versions` lists other accepted versions of the type.
    """
    parsed = (decode_yaml if yaml else decode_json)(body, kind, allows_null=not is_custom)
    obj = parsed.obj
    if is_custom:
        _check_custom_type(obj, body, group, version, kind)
    check_type_meta(obj, group, version, kind, other_versions)
    warnings = decode_object(obj, schema, version, kind, parsed, field_validation, is_custom=is_custom, known=known)
    return Body(obj, warnings)


def decode_object(
    obj: dict[str, Any],
    schema: Type,
    version: str,
    kind: str,
    parsed: Decoded | tuple[str, ...] = (),
    field_validation: str = WARN,
    *,
    is_custom: bool = False,
    known: dict[str, Any] | None = None,
) -> list[str]:
    """Converts a parsed body or the result of a patch to canonical form in place. Returns the warnings.

    `parsed` is the parsed body, or the duplicate fields of the patch. `known` is the object before the change, in
    canonical form. Where a value of `obj` equals that of `known`, the known value is reused and not checked again.
    Raises BadRequest.
    """
    metadata = obj.get("metadata")
    if isinstance(metadata, dict) and metadata.get("managedFields") == []:
        # [{}] clears all entries. An empty list would be dropped and change nothing.
        obj["metadata"] = {**metadata, "managedFields": [{}]}
    unknown = _decode(obj, schema, version, kind, known)
    if field_validation == IGNORE:
        return []
    lines, duplicates = (parsed.duplicate_errors, parsed.duplicates) if isinstance(parsed, Decoded) else ((), parsed)
    if not unknown and not lines and not duplicates:
        return []
    problems = _problems(unknown, parsed, is_custom=is_custom)
    if (problems or lines) and field_validation == STRICT:
        yaml_errors = ["yaml: unmarshal errors:" + "".join(f"\n  {line}" for line in lines)] if lines else []
        message = f"strict decoding error: {', '.join((*yaml_errors, *problems))}"
        raise bad_request(f'{kind} in version "{version}" cannot be handled as a {kind}: {message}')
    return [*lines, *problems]


def _problems(unknown: list[str], parsed: Decoded | tuple[str, ...], *, is_custom: bool) -> list[str]:
    """Returns messages for duplicate and unknown fields, in the order in which Kubernetes reports them.

    For a built-in kind, this is their order in the JSON body, and duplicates inside unknown fields are not reported.
    For custom resources and patches, duplicate fields come first.
    """
    if not isinstance(parsed, Decoded) or is_custom or not parsed.duplicates:
        duplicates = parsed.duplicates if isinstance(parsed, Decoded) else parsed
        return [f"duplicate field {go_quote(path)}" for path in duplicates] + [
            f"unknown field {go_quote(path)}" for path in unknown
        ]
    key_positions = parsed.key_positions
    problems = [(key_positions.get(path, 0), f"unknown field {go_quote(path)}") for path in unknown]
    for path in parsed.duplicates:
        if not any(
            path == unknown_path or path.startswith((f"{unknown_path}.", f"{unknown_path}["))
            for unknown_path in unknown
        ):
            problems.append((key_positions[f"{path} again"], f"duplicate field {go_quote(path)}"))
    return [message for _, message in sorted(problems)]


def _decode(
    obj: dict[str, Any], schema: Type, version: str, kind: str, known: dict[str, Any] | None = None
) -> list[str]:
    try:
        return decode_typed(obj, schema) if known is None else decode_changed(obj, schema, known)
    except DecodeError as error:
        raise bad_request(f'{kind} in version "{version}" cannot be handled as a {kind}: {error}') from error


def _check_custom_type(obj: dict[str, Any], body: bytes, group: str, version: str, kind: str) -> None:
    """Rejects a custom resource whose apiVersion or kind is wrong or missing. Only built-in kinds may omit them."""
    expected = join_api_version(group, version)
    given_kind, given_version = obj.get("kind") or "", obj.get("apiVersion") or ""
    if not isinstance(given_kind, str) or not isinstance(given_version, str):
        return  # reported by check_type_meta
    if not given_kind:
        why = f"Object 'Kind' is missing in '{body.decode(errors='replace')}'"
        raise bad_request(
            f"the object provided is unrecognized (must be of type {kind}): {why} ({summarize_body(body)})"
        )
    if given_version != expected:
        raise bad_request(
            f"the API version in the data ({given_version}) does not match the expected API version ({expected})"
        )
    if given_kind != kind:
        metadata = obj.get("metadata")
        name = metadata.get("name", "") if isinstance(metadata, dict) else ""
        raise invalid_object(group, kind, str(name), [invalid("kind", given_kind, f"must be {kind}")])


def check_type_meta(
    obj: dict[str, Any], group: str, version: str, kind: str, other_versions: tuple[str, ...] = ()
) -> None:
    """Fills in apiVersion and kind. Raises BadRequest if the body has a different apiVersion or kind."""
    expected = join_api_version(group, version)
    given_kind, given_version = obj.get("kind"), obj.get("apiVersion")
    if given_kind is None or given_version is None:  # Go finds the type with a decoder that ignores case
        folded = {name.lower(): value for name, value in obj.items() if value is not None}
        given_kind, given_version = folded.get("kind"), folded.get("apiversion")
    if given_version in [join_api_version(group, other) for other in other_versions]:
        given_version = expected
    given_kind = kind if given_kind in (None, "") else given_kind
    given_version = expected if given_version in (None, "") else given_version
    if not isinstance(given_kind, str) or not isinstance(given_version, str):
        field = "Kind" if not isinstance(given_kind, str) else "APIVersion"
        raise bad_request(
            f"the object provided is unrecognized (must be of type {kind}): couldn't get version/kind; json parse "
            f"error: json: cannot unmarshal into Go struct field .{field.lower()} of type string"
        )
    if given_version == expected and given_kind == kind:
        obj["apiVersion"], obj["kind"] = expected, kind
        return
    short_version = split_api_version(given_version)[1]
    if given_version == expected or given_kind != kind:
        why = f"converting ({short_version}.{given_kind}) to ({group.partition('.')[0] or 'core'}.{kind}): unknown conversion"
    else:
        why = (
            f'no kind "{given_kind}" is registered for version "{given_version}" in scheme '
            '"pkg/api/legacyscheme/scheme.go:30"'
        )
    raise bad_request(f'{given_kind} in version "{short_version}" cannot be handled as a {kind}: {why}')
