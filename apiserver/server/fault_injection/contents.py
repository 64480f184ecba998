"""Decodes the objects in request and response bodies, in every media type that the server supports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from apiserver.server.http import Request, RequestInfo, decode_content, selected_field_value


def decode_object(body: bytes, media_type: str = "") -> dict[str, Any]:
    """Returns the object in a body; {} if there is none."""
    try:
        obj = decode_content(body, media_type)
    except Exception:  # the server rejects such a body later
        return {}
    return obj if isinstance(obj, dict) else {}


def find_metadata(body: bytes, media_type: str = "") -> dict[str, Any]:
    """Returns the metadata of the object in a body; {} if there is none."""
    metadata = decode_object(body, media_type).get("metadata")
    return metadata if isinstance(metadata, dict) else {}


def is_dry_run(request: Request) -> bool:
    """Returns whether a write that was served is a dry run. The options of a delete may be in its body."""
    if request.method == "DELETE" and request.body:
        return bool(decode_object(request.body, request.headers.get("content-type", "")).get("dryRun"))
    return "dryRun" in request.query


async def read_body(request: Request) -> None:
    """Waits for the body, if it has not arrived yet. Raises StatusError if it is too large."""
    if request.unread is not None:
        unread, request.unread = request.unread, None
        request.body = await unread()


def object_name(info: RequestInfo, query: Mapping[str, str], body: bytes = b"", media_type: str = "") -> str:
    """Returns the name of the object that a request is for; "" for a collection, or if the server generates the name."""
    if info.name:
        return info.name
    if info.verb != "create":
        return selected_field_value(query, "metadata.name")
    name = find_metadata(body, media_type).get("name")
    return name if isinstance(name, str) else ""


def sent_name(request: Request) -> str:
    """Returns the `object_name` of a request whose body has been read, or else the generateName of a create."""
    media_type = request.headers.get("content-type", "")
    name = object_name(request.info, request.query, request.body, media_type)
    if name or request.info.verb != "create":
        return name
    return str(find_metadata(request.body, media_type).get("generateName") or "")
