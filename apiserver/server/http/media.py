"""Content negotiation: chooses the media type and form of a response from the Accept header.

Built-in kinds are served and accepted as JSON, YAML and protobuf. Custom resources have no protobuf, except for their metadata.
Tables are JSON or YAML. As in kube-apiserver, an Accept header is rejected with one of two messages: one for media types that
are all unknown, and one for media types that cannot have the requested form.

Upstream: apiserver/pkg/endpoints/handlers/negotiation.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

from apiserver.errors import StatusError, not_acceptable
from apiserver.objects.protobuf import MEDIA_TYPE as PROTOBUF

JSON = "application/json"
YAML = "application/yaml"
MEDIA_TYPES = (JSON, YAML, PROTOBUF)
STREAM_TYPES = (f"{JSON};stream=watch", f"{PROTOBUF};stream=watch")

OBJECT = ""
TABLE = "Table"
PARTIAL = "PartialObjectMetadata"
PARTIAL_LIST = "PartialObjectMetadataList"
AGGREGATED = "APIGroupDiscoveryList"
MAX_ACCEPT_CHARS = 4096
"""The rest of a longer Accept header is ignored. The headers of kubectl and client-go have a few hundred characters."""


class ResponseFormat(NamedTuple):
    """The format of a response.

    Attributes:
        form: OBJECT, TABLE, PARTIAL, PARTIAL_LIST or AGGREGATED.
        media: JSON, YAML or PROTOBUF.
    """

    form: str = OBJECT
    media: str = JSON


class _Clause(NamedTuple):
    media_type: str
    parameters: dict[str, str]
    quality: float


def _parse(item: str) -> _Clause:
    media_type, *parameters = [parameter.strip() for parameter in item.split(";")]
    pairs = dict(parameter.split("=", 1) for parameter in parameters if "=" in parameter)
    named = {name.strip().lower(): value.strip().strip('"') for name, value in pairs.items()}
    try:
        quality = float(named.pop("q", "1"))
    except ValueError:
        quality = 1.0
    return _Clause(media_type.lower(), named, quality)


def _clauses(accept: str) -> list[_Clause]:
    """Returns the media types of an Accept header, best first: by q, then exact ones before `application/*` before `*/*`."""
    clauses = [_parse(item) for item in accept[:MAX_ACCEPT_CHARS].split(",")]
    return sorted(clauses, key=lambda clause: (-clause.quality, clause.media_type.count("*")))


@lru_cache(maxsize=1024)
def negotiate(
    accept: str, forms: tuple[str, ...] = (OBJECT,), *, is_custom: bool = False, is_watch: bool = False
) -> ResponseFormat:
    """Returns the best format of an Accept header among the `forms` that the endpoint supports. Raises NotAcceptable."""
    if not accept.strip():
        return ResponseFormat()
    clauses = _clauses(accept)
    for clause in clauses:
        for media in _matching(clause.media_type):
            if _supports(media, clause.parameters, forms, is_custom=is_custom, is_watch=is_watch):
                return ResponseFormat(clause.parameters.get("as", OBJECT), media)
    is_known = any(clause.media_type == "*/*" or clause.media_type in MEDIA_TYPES for clause in clauses)
    has_streams = TABLE in forms and PARTIAL_LIST in forms  # only list endpoints have stream types
    if not is_known and not is_custom:
        listed = ", ".join((*MEDIA_TYPES, *STREAM_TYPES) if has_streams else MEDIA_TYPES)
        message = f"406: Not Acceptable\n\nAvailable representations: {listed}"
        raise StatusError(406, "NotAcceptable", message, {})
    accepted: tuple[str, ...] = STREAM_TYPES if is_watch else MEDIA_TYPES
    if is_custom:
        accepted = tuple(media for media in accepted if not media.startswith(PROTOBUF))
    raise not_acceptable(f"only the following media types are accepted: {', '.join(accepted)}")


def _matching(media_type: str) -> tuple[str, ...]:
    if media_type in MEDIA_TYPES:
        return (media_type,)
    return MEDIA_TYPES if media_type in ("*/*", "application/*") else ()


def _supports(
    media: str, parameters: dict[str, str], forms: tuple[str, ...], *, is_custom: bool, is_watch: bool
) -> bool:
    form, version = parameters.get("as", OBJECT), parameters.get("v", "")
    if form not in forms or (form and version not in (("v2",) if form == AGGREGATED else ("v1", "v1beta1"))):
        return False
    if parameters.get("stream", "watch" if is_watch else "") not in ("", "watch"):
        return False
    if is_watch and media == YAML:
        return False  # YAML does not delimit events
    if media == PROTOBUF:
        return form != TABLE and not (is_custom and form == OBJECT)
    return True


def watch_content_type(format: ResponseFormat) -> str:
    """Returns the Content-Type of a watch: plain for JSON, and with ";stream=watch" for protobuf."""
    return STREAM_TYPES[1] if format.media == PROTOBUF else format.media


def accepts_gzip(header: str) -> bool:
    """Returns whether an Accept-Encoding header allows gzip."""
    for item in header.split(","):
        coding, _, parameter = item.partition(";")
        if coding.strip().lower() == "gzip":
            return parameter.replace(" ", "").lower() not in ("q=0", "q=0.0", "q=0.00", "q=0.000")
    return False
