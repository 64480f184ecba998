"""The Kubernetes API over HTTP: routing, access checks, content negotiation and the handlers of stored objects.

connections              the HTTP server
http1, http2             the two framings, which implement the interface in `channels`
exchanges                one request and its response, in either framing
parsing                  parses requests
uploads                  reads request bodies, and limits the memory of unfinished ones
timeouts                 request timeouts
pipeline                 the handler chain that every request passes through
switch                   passes requests to the current server, which a restore replaces
routes                   finds the handler of a request
requests, responses      Request and RequestInfo; responses with objects, lists and errors
chunked_lists            streaming encoding of large lists
compression              gzip for responses
access                   authentication, authorization and origin checks
in_flight                max-in-flight limits, and the seats reserved for Leases and system components
cold_caches              429 for the first watch of a custom resource, with realistic delays
dropped_caches           the end of watches, 429 and then 410, when the store loses its quorum
startup                  503 for custom resources right after an outage, with realistic delays
objects                  the handlers of stored objects
query, bodies            query parameters and request bodies
media                    content negotiation
watching, watch_events   watches, and the encoding of their events
watch_timers             the bookmarks and the timeout of a watch
messages                 watches and logs over WebSocket
converted_watch          watches of custom resources that need a conversion webhook
reverse_proxy            proxies requests to other servers
tunnels                  relays upgraded connections
sandbox                  sandboxes proxied responses, against XSS
discovery                API discovery, OpenAPI and version endpoints
health                   /healthz, /livez and /readyz
metrics, request_counts  /metrics

No module here is specific to a kind: the package `subresources` has those handlers.

Upstream: apiserver/pkg/endpoints.
"""

from apiserver.server.http.access import authenticate_early, authorization_request, find_denial, selected_field_value
from apiserver.server.http.bodies import (
    patch_options,
    patch_type,
    read_apply_configuration,
    read_object,
    read_patch,
    read_subresource_body,
    write_options,
)
from apiserver.server.http.cold_caches import ColdCaches, has_cache
from apiserver.server.http.discovery import openapi_v2_response
from apiserver.server.http.health import StoreHealth
from apiserver.server.http.in_flight import InFlightLimiter
from apiserver.server.http.media import PROTOBUF, ResponseFormat
from apiserver.server.http.objects import Handlers
from apiserver.server.http.parsing import decode_path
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
from apiserver.server.http.sandbox import backend_key, cors_headers, is_navigation, without_origin
from apiserver.server.http.switch import PipelineSwitch
from apiserver.server.http.timeouts import SWEEP_S, RequestTimeout
from apiserver.server.http.watch_events import encode_error
from apiserver.server.http.watching import WatchBodyStream, read_stream
