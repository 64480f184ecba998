"""Content negotiation: chooses the media type and form of a response from the Accept header.

Built-in kinds are served and accepted as JSON, YAML and protobuf. Custom resources have no protobuf, except for their metadata.
Tables are JSON or YAML. As in kube-apiserver, an Accept header is rejected with one of two messages: one for media types that
are all unknown, and one for media types that cannot have the requested form.

Upstream: apiserver/pkg/endpoints/handlers/negotiation.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import NamedTuple

from apiserver.errors import StatusError, not_acceptable
from apiserver.objects.meta import Object
from apiserver.objects.protobuf import MEDIA_TYPE as PROTOBUF

JSON = "application/json"
YAML = "application/yaml"
MEDIA_TYPES = (JSON, YAML, PROTOBUF)
STREAM_TYPES = (f"{JSON};stream=watch", f"{PROTOBUF};stream=watch")

META_VERSION = "meta.k8s.io/v1"
OBJECT = ""
TABLE = "Table"
PARTIAL = "PartialObjectMetadata"
PARTIAL_LIST = "PartialObjectMetadataList"
AGGREGATED = "APIGroupDiscoveryList"
RESOURCE_FORMS = (OBJECT, TABLE, PARTIAL, PARTIAL_LIST)
"""The forms that an endpoint of a resource negotiates. One that does not fit the result fails after the request has run."""
UNSTORED_FORMS = (OBJECT, PARTIAL, PARTIAL_LIST)
"""The forms of what can only be created, such as a review or a token."""
MAX_ACCEPT_CHARS = 4096
"""The rest of a longer Accept header is ignored. The headers of kubectl and client-go have a few hundred characters."""
MAX_ACCEPT_CLAUSES = 64
"""Further media types are ignored, because sorting them takes quadratic time. kubectl sends three."""
_TOKEN = r"[-!#$%&'*+.^_`{|}~0-9A-Za-z]++"
_PARAMETER = re.compile(rf';\s*+({_TOKEN})\s*+=\s*+({_TOKEN}|"(?>[^"\\]|\\.)*+")\s*+')
"""A parameter of a media type, with its semicolon (RFC 2045 5.1)."""


class ResponseFormat(NamedTuple):
    """The format of a response.

    Attributes:
        form: OBJECT, TABLE, PARTIAL, PARTIAL_LIST or AGGREGATED.
        media: JSON, YAML or PROTOBUF.
        version: The version of the form's type; "" for OBJECT.
    """

    form: str = OBJECT
    media: str = JSON
    version: str = ""


class _Clause(NamedTuple):
    media_type: str
    parameters: dict[str, str]
    quality: float


def parse_content_type(header: str) -> str:
    """Returns the media type in lower case, or "" if a parameter is malformed or has two different values.

    Upstream: Go's mime.ParseMediaType.
    """
    media_type = header.partition(";")[0]
    parameters: dict[str, str] = {}
    position = len(media_type)
    while match := _PARAMETER.match(header, position):
        name, value = match[1].lower(), match[2].strip('"')
        if parameters.setdefault(name, value) != value:
            return ""
        position = match.end()
    if header[position:].strip() not in ("", ";"):
        return ""
    return media_type.strip().lower()


def _parse(item: str) -> _Clause:
    """Parses a clause of an Accept header. Upstream's goautoneg trims spaces but no tabs, and skips malformed parameters."""
    media_range, *parameters = item.strip(" ").split(";")
    media_type = "/".join(part.strip(" ") for part in media_range.removesuffix("/").split("/"))
    named = {}
    quality = 1.0
    for parameter in parameters:
        name, _, rest = parameter.partition("=")
        value, _, excess = rest.partition("=")
        if not rest or excess:
            continue
        if name.strip(" ") == "q":
            quality = _parse_quality(value)
        else:
            named[name.strip(" ")] = value.strip(" ")
    return _Clause("*/*" if media_type == "*" else media_type, named, quality)


def _parse_quality(text: str) -> float:
    """Returns the value of `q`, or 0 if Go cannot parse it."""
    if not text.isascii() or text != text.strip():
        return 0.0
    try:
        return float(text)
    except ValueError:
        return 0.0


def _clauses(accept: str) -> list[_Clause]:
    """Returns the media types of an Accept header, best first.

    As upstream, one moves ahead if it has a higher q or fewer wildcards. That is no total order, so it needs this sort.
    """
    clauses: list[_Clause] = []
    for clause in map(_parse, accept[:MAX_ACCEPT_CHARS].split(",")[:MAX_ACCEPT_CLAUSES]):
        at = len(clauses)
        while at and _precedes(clause, clauses[at - 1]):
            at -= 1
        if "/" in clause.media_type:
            clauses.insert(at, clause)
    return clauses


def _precedes(clause: _Clause, other: _Clause) -> bool:
    return clause.quality > other.quality or clause.media_type.count("*") < other.media_type.count("*")


@lru_cache(maxsize=1024)
def check_route(accept: str, has_streams: bool, offered: tuple[str, ...] = MEDIA_TYPES) -> None:
    """Raises NotAcceptable unless a header names one of MEDIA_TYPES or `*/*`, as the router of built-in resources does.

    `has_streams` says whether the endpoint can watch, which only the message shows. `offered` has its media types.
    """
    named = (item.partition(";")[0].strip(" ") for item in accept[:MAX_ACCEPT_CHARS].split(","))
    if accept and not any(media_type == "*/*" or media_type in offered for media_type in named):
        listed = ", ".join((*offered, *STREAM_TYPES) if has_streams else offered)
        raise StatusError(406, "NotAcceptable", f"406: Not Acceptable\n\nAvailable representations: {listed}", {})


@lru_cache(maxsize=1024)
def negotiate(
    accept: str, forms: tuple[str, ...] = (OBJECT,), *, is_custom: bool = False, is_watch: bool = False
) -> ResponseFormat:
    """Returns the best format of an Accept header among the `forms` that the endpoint supports. Raises NotAcceptable."""
    chosen = _choose(accept, forms, is_custom=is_custom) if accept else ResponseFormat()
    if chosen is not None and not (is_watch and chosen.media == YAML):  # YAML does not delimit events
        return chosen
    accepted: tuple[str, ...] = MEDIA_TYPES if chosen is None else STREAM_TYPES
    if is_custom:
        accepted = tuple(media for media in accepted if not media.startswith(PROTOBUF))
    raise not_acceptable(f"only the following media types are accepted: {', '.join(accepted)}")


def _choose(accept: str, forms: tuple[str, ...], *, is_custom: bool) -> ResponseFormat | None:
    media, parameters = _find_best(accept, forms, is_custom=is_custom)
    return ResponseFormat(parameters.get("as", OBJECT), media, parameters.get("v", "")) if media else None


def accepts_pretty(accept: str, forms: tuple[str, ...]) -> bool:
    """Returns whether the best format of an Accept header has the parameter `pretty=1`."""
    _, parameters = _find_best(accept, forms, is_custom=False)
    return parameters.get("pretty") == "1"


def _find_best(accept: str, forms: tuple[str, ...], *, is_custom: bool) -> tuple[str, dict[str, str]]:
    """Returns the best supported media type, or "" if there is none, and its parameters."""
    for media_type, parameters, _ in _clauses(accept):
        for media in _matching(media_type):
            if _supports(media, parameters, forms, is_custom=is_custom):
                return media, parameters
    return "", {}


def _matching(media_type: str) -> tuple[str, ...]:
    if media_type in MEDIA_TYPES:
        return (media_type,)
    return MEDIA_TYPES if media_type in ("*/*", "application/*") else ()


def _supports(media: str, parameters: dict[str, str], forms: tuple[str, ...], *, is_custom: bool) -> bool:
    form = parameters.get("as", OBJECT)
    if not parameters.keys().isdisjoint(("as", "g", "v")):
        group, versions = ("apidiscovery.k8s.io", ("v2",)) if form == AGGREGATED else ("meta.k8s.io", ("v1", "v1beta1"))
        if not form or form not in forms or parameters.get("g") != group or parameters.get("v") not in versions:
            return False
    if parameters.get("stream", "") not in (("",) if media == YAML else ("", "watch")):
        return False
    if parameters.get("sv", "") not in (("", "v1") if PARTIAL in forms else ("",)):
        return False
    if media == PROTOBUF:
        return form != TABLE and not (is_custom and form == OBJECT)
    return True


def in_requested_version(format: ResponseFormat, obj: Object) -> Object:
    """Returns a Table or metadata, which is built in v1, in the version that the client has asked for."""
    if format.version != "v1beta1" or format.media == PROTOBUF or obj.get("apiVersion") != META_VERSION:
        return obj  # protobuf numbers the fields of a list in v1beta1 differently
    obj = {**obj, "apiVersion": "meta.k8s.io/v1beta1"}
    if obj.get("items"):
        obj["items"] = [in_requested_version(format, item) for item in obj["items"]]
    if obj.get("rows"):
        obj["rows"] = [
            row | {"object": row["object"] and in_requested_version(format, row["object"])} for row in obj["rows"]
        ]
    return obj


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
