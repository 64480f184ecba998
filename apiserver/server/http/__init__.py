"""The Kubernetes API over HTTP: routing, access checks, content negotiation and the handlers of stored objects.

transport/           the HTTP server, for HTTP/1.1 and HTTP/2
switch               passes requests to the current server, which a restore replaces
pipeline             the handler chain that every request passes through
filters/             authentication, authorization, in-flight limits and timeouts
handlers/            stored objects, discovery, health checks and metrics
watches/             the response streams of watches
proxy/               relays requests and upgraded connections to other servers
requests, responses  Request and RequestInfo; responses with objects, lists and errors
query                the query parameters of lists and watches
encoding/            content negotiation, chunks and compression

No module here is specific to a kind: the package `subresources` has those handlers.

Upstream: apiserver/pkg/endpoints.
"""

from apiserver.server.http.encoding.media import PROTOBUF, ResponseFormat
from apiserver.server.http.filters.access import (
    authenticate_early,
    authorization_request,
    find_denial,
    selected_field_value,
)
from apiserver.server.http.filters.in_flight import InFlightLimiter
from apiserver.server.http.filters.sandbox import backend_key, cors_headers, is_navigation, without_origin
from apiserver.server.http.filters.timeouts import SWEEP_S, RequestTimeout
from apiserver.server.http.handlers.bodies import (
    patch_options,
    patch_type,
    read_apply_configuration,
    read_object,
    read_patch,
    read_subresource_body,
    write_options,
)
from apiserver.server.http.handlers.discovery import negotiate_openapi, openapi_v2_response
from apiserver.server.http.handlers.health import StoreHealth
from apiserver.server.http.handlers.objects import Handlers
from apiserver.server.http.pipeline import Extension, Interceptor, Pipeline, Serve
from apiserver.server.http.query import (
    SelectionPredicate,
    collect_query,
    field_indexer,
    parse_bool,
    parse_number,
    parse_selection,
    requested_revision,
    resumed_revision,
)
from apiserver.server.http.requests import (
    OTHER_VERB,
    Request,
    RequestInfo,
    RequestTarget,
    is_builtin_component,
    is_from_client,
    request_timeout_s,
)
from apiserver.server.http.responses import (
    BodyStream,
    Responder,
    Response,
    StreamSink,
    decode_content,
    error_response,
    object_or_table_response,
    object_response,
    text_response,
    warning_values,
)
from apiserver.server.http.switch import PipelineSwitch
from apiserver.server.http.transport.parsing import decode_path
from apiserver.server.http.watches.cold_caches import ColdCaches, has_cache
from apiserver.server.http.watches.watch_events import encode_error
from apiserver.server.http.watches.watching import WatchBodyStream, read_stream
