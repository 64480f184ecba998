"""Non-resource endpoints: API discovery, OpenAPI, version, and service account issuer discovery.

Each `find_…` returns None for a path that it does not serve.

    /  /version
    /api  /apis                           and what is below them, down to a group version
    /openapi/v2  /openapi/v3
    /.well-known/openid-configuration     the issuer of tokens, and its JWKS URL
    /openid/v1/jwks                       the public keys

Upstream: apiserver/pkg/endpoints/discovery.
"""

from __future__ import annotations

import asyncio
import platform
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial
from hashlib import sha512
from weakref import WeakValueDictionary

from apiserver.errors import not_acceptable
from apiserver.features import FeatureSet, current_features
from apiserver.objects import kinds  # loads the modules for OpenAPI on first use
from apiserver.objects.kinds.catalogs import Catalog
from apiserver.objects.kinds.documents.discovery import (
    AGGREGATED_MEDIA_TYPE,
    aggregated_discovery,
    api_group_list,
    api_versions,
    find_api_group,
    find_api_resource_list,
)
from apiserver.objects.meta import Object, encode
from apiserver.objects.protobuf import (
    V2_MEDIA_TYPE,
    V3_MEDIA_TYPE,
    arrange_openapi_v2,
    arrange_openapi_v3,
    encode_v2_definition,
    encode_v2_path,
    encode_v3_definition,
    encode_v3_path,
)
from apiserver.server.auth import ServiceAccountTokens
from apiserver.server.http.encoding.media import AGGREGATED, JSON, OBJECT, ResponseFormat, negotiate
from apiserver.server.http.handlers.health import list_checks
from apiserver.server.http.requests import Request
from apiserver.server.http.responses import Response, bytes_response, encode_as, json_response
from apiserver.server.storage import LongWork
from kvcluster.support.process.architecture import architecture
from kvcluster.support.steps import Steps

YEAR = timedelta(days=365)
OPENAPI_STEP_COST = 192 * 1024
"""The cost after which the work on an OpenAPI document gives way: less than a millisecond.

That is shorter than the step of a list, because a small write waits for up to two steps, and a document is built only once.
"""
OPENID_PATH, KEYS_PATH = "/.well-known/openid-configuration", "/openid/v1/jwks"


def _version_info(features: FeatureSet) -> Object:
    return {
        "major": "1",
        "minor": f"{features.minor}",
        "emulationMajor": "1",
        "emulationMinor": f"{features.minor}",
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": f"{features.minor - 1}",
        "gitVersion": f"v{features.release}+kvcluster",
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "cpython",
        "platform": f"{platform.system().lower()}/{architecture()}",
    }


def find_root(request: Request, catalog: Catalog) -> Response | None:
    """Serves / (the list of paths) and /version."""
    if request.segments == ["version"]:
        return json_response(_version_info(current_features()))
    if request.path != "/":
        return None
    paths = ["/api", "/api/v1", "/apis"]
    for group, versions in catalog.groups():
        if group:
            paths += [f"/apis/{group}", *(f"/apis/{group}/{version}" for version in versions)]
    for endpoint, checks in list_checks().items():
        paths += [f"/{endpoint}", *(f"/{endpoint}/{check}" for check in checks)]
    paths += ["/metrics", "/metrics/slis", "/openapi/v2", "/openapi/v3", "/version", OPENID_PATH, KEYS_PATH]
    return json_response({"paths": sorted(paths)})


def _cached(catalog: Catalog, key: str, media: str, build: Callable[[], Object | None]) -> tuple[bytes, str]:
    """Returns the body and ETag of a document, cached per catalog. The body is empty if there is no document."""
    cached = catalog.documents.get(f"{key} {media}")
    if cached is None:
        document = build()
        if document is None:
            return b"", ""
        body = encode_as(media, document)
        cached = catalog.documents[f"{key} {media}"] = (body, f'"{sha512(body).hexdigest().upper()}"')
    assert isinstance(cached, tuple)
    return cached


def _not_modified(request: Request, etag: str) -> Response | None:
    """Returns 304 Not Modified if the client's ETag matches, otherwise None."""
    if request.headers.get("if-none-match") != etag:
        return None
    return Response(304, {"ETag": etag, "Vary": "Accept"})


def _aggregated(request: Request, catalog: Catalog, format: ResponseFormat, *, core: bool) -> Response:
    body, etag = _cached(catalog, f"aggregated/{core}", format.media, lambda: aggregated_discovery(catalog, core=core))
    content_type = AGGREGATED_MEDIA_TYPE.replace(JSON, format.media)
    if "profile=nopeer" in request.headers.get("accept", ""):
        content_type += ";profile=nopeer"  # no peer servers' resources are merged anyway
    headers = {"Content-Type": content_type, "ETag": etag, "Vary": "Accept", "Cache-Control": "public"}
    return _not_modified(request, etag) or Response(200, headers, body)


def find_document(request: Request, catalog: Catalog, address: str) -> Response | None:
    """Serves the API discovery documents. Raises NotAcceptable."""
    if request.method not in ("GET", "HEAD") or request.path.startswith("/apis//"):
        return None
    segments = request.segments
    if "" in segments or segments[0] not in ("api", "apis") or len(segments) > (2 if segments[0] == "api" else 3):
        return None
    is_root = len(segments) == 1
    format = negotiate(request.headers.get("accept", ""), (OBJECT, AGGREGATED) if is_root else (OBJECT,))
    if format.form == AGGREGATED:
        return _aggregated(request, catalog, format, core=segments[0] == "api")
    build: Callable[[], Object | None]
    match segments:
        case ["api"]:  # not cached: it has this server's address, and servers share their catalog
            response = bytes_response(
                encode_as(format.media, api_versions(catalog, address)), content_type=format.media
            )
            response.headers["Vary"] = "Accept"
            return response
        case ["apis"]:
            build = partial(api_group_list, catalog)
        case ["apis", group]:
            build = partial(find_api_group, catalog, group)
        case ["api", version]:
            build = partial(find_api_resource_list, catalog, "", version)
        case ["apis", group, version]:
            build = partial(find_api_resource_list, catalog, group, version)
        case _:
            return None
    body, _ = _cached(catalog, "/".join(segments), format.media, build)
    if not body:
        return None
    response = bytes_response(body, content_type=format.media)
    if is_root:
        response.headers["Vary"] = "Accept"
    return response


# OpenAPI --------------------------------------------------------------------------------------------------------------


class OpenApiBuilder:
    """Runs the steps that build the OpenAPI documents of one server, and lets other requests run between them."""

    def __init__(self, long_work: LongWork) -> None:
        self._long_work = long_work
        # A lock exists only while a request holds it or waits for it.
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    async def build(self, path: str, media: str, steps: Steps[kinds.OpenApiDocument]) -> kinds.OpenApiDocument:
        """Runs the steps, which must not have begun, and returns their document.

        Requests for the same document take turns, so the later ones find it in the cache instead of building it too. If a
        request is cancelled, the next one continues with the parts that are complete.
        """
        async with self._locks.setdefault((path, media), asyncio.Lock()):
            cost = 0
            while True:
                try:
                    cost += next(steps)
                except StopIteration as stop:
                    document: kinds.OpenApiDocument = stop.value
                    return document
                if cost >= OPENAPI_STEP_COST:
                    cost = 0
                    await self._long_work.finish_step()


async def find_openapi_document(
    request: Request, catalog: Catalog, now_s: Callable[[], float], builder: OpenApiBuilder
) -> Response | None:
    """Serves /openapi/v2, and /openapi/v3 with a document for each group version. Raises NotAcceptable.

    The index of /openapi/v3 has URLs with the hash of their document: clients may cache such a response forever, and a URL with
    an old hash redirects to the new one. The rules follow the packages handler and handler3 of kube-openapi.
    """
    path = request.path
    encoder = None
    if path == "/openapi/v2":
        media = negotiate_openapi(request, V2_MEDIA_TYPE)
        if media != JSON:
            encoder = kinds.OpenApiEncoder(encode_v2_path, encode_v2_definition, arrange_openapi_v2)
        document = await builder.build(path, media, kinds.openapi_v2_document(catalog, encoder))
        return openapi_v2_response(request, media, document)
    if path == "/openapi/v3":
        index = await builder.build(path, JSON, kinds.openapi_index(catalog))
        etag = f'"{index.digest}"'
        return _check_etags(request, etag) or Response(
            200, {"Content-Type": "text/plain; charset=utf-8", "ETag": etag}, index.body
        )
    match path.removeprefix("/openapi/v3/").split("/") if path.startswith("/openapi/v3/") else ():
        case ["api", version]:
            group = ""
        case ["apis", group, version] if group:
            pass
        case _:
            return None
    if not catalog.serves(group, version):
        return None
    media = negotiate_openapi(request, V3_MEDIA_TYPE)
    if media != JSON:
        encoder = kinds.OpenApiEncoder(encode_v3_path, encode_v3_definition, arrange_openapi_v3)
    document = await builder.build(path, media, kinds.openapi_document(catalog, group, version, encoder))
    return _openapi_v3_response(request, media, document, now_s)


def openapi_v2_response(request: Request, media: str, document: kinds.OpenApiDocument) -> Response:
    """Responds with the OpenAPI v2 document, whose body has the media type that `negotiate_openapi` returned."""
    etag = f'"{document.digest}"'
    headers = {"Content-Type": media, "ETag": etag, "Vary": "Accept"}
    return _check_etags(request, etag) or Response(200, headers, document.body)


def _openapi_v3_response(
    request: Request, media: str, document: kinds.OpenApiDocument, now_s: Callable[[], float]
) -> Response:
    digest = request.query.get("hash", "")
    if digest and digest != document.digest:
        return Response(301, {"Location": f"{request.path}?hash={document.digest}"})
    etag = f'"{document.digest}"'
    headers = {"Content-Type": media, "ETag": etag, "Vary": "Accept"}
    if digest:
        expires = datetime.fromtimestamp(now_s(), UTC) + YEAR
        headers["Cache-Control"] = "public, immutable"
        headers["Expires"] = expires.strftime("%a, %d %b %Y %H:%M:%S GMT")
    return _check_etags(request, etag) or Response(200, headers, document.body)


def _check_etags(request: Request, etag: str) -> Response | None:
    """Returns 412 or 304 if a condition of the request fails, as Go's http.ServeContent does; otherwise None."""
    required = request.headers.get("if-match")
    if required and not any(item.strip() in ("*", etag) for item in required.split(",")):
        return Response(412, {"ETag": etag})
    return _not_modified(request, etag)


def negotiate_openapi(request: Request, protobuf: str) -> str:
    """Negotiates JSON or the protobuf media type. Raises NotAcceptable."""
    accept = request.headers.get("accept", "")
    for item in accept.split(",") if accept else ("*/*",):
        media = item.partition(";")[0].strip()
        if media in ("*/*", "application/*", JSON):
            return JSON
        if media in (protobuf, protobuf.replace("@", ".")):
            return protobuf.replace("@", ".")  # Go's client requests the name with "@", but cannot parse it
    raise not_acceptable(f"only the following media types are accepted: {JSON}, {protobuf}")


# Service account issuer -----------------------------------------------------------------------------------------------


def find_openid_document(request: Request, accounts: ServiceAccountTokens, url: str) -> Response | None:
    """Returns the OIDC discovery document and the JWKS, with which relying parties verify service account tokens.

    `url` is the server's URL. The JWKS URL has the address that the client used, because pods and processes on the host
    reach the server by different addresses.
    """
    if request.method not in ("GET", "HEAD"):
        return None
    if request.path == OPENID_PATH:
        scheme, _, address = url.partition("://")
        algorithms = sorted({key.algorithm for key in accounts.keys.public})
        document = {
            "issuer": accounts.issuer,
            "jwks_uri": f"{scheme}://{request.headers.get('host') or address}{KEYS_PATH}",
            "response_types_supported": ["id_token"],
            "subject_types_supported": ["public"],
            "id_token_signing_alg_values_supported": algorithms,
        }
        response = json_response(document)
    elif request.path == KEYS_PATH:
        keys = [key.jwk() for key in accounts.keys.public]
        response = bytes_response(encode({"keys": keys}), content_type="application/jwk-set+json")
    else:
        return None
    response.headers["Cache-Control"] = "public, max-age=3600"
    return response
