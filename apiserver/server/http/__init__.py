"""The Kubernetes API over HTTP: routing, access checks, content negotiation and the handlers of stored objects.

connections              the HTTP server
exchanges                one request on a connection, and its response
parsing                  parses requests, and reads their bodies
time_limits              of requests
pipeline                 the steps that every request passes
routes                   finds the handler of a request
requests, responses      a request and what it asks for; responses with objects, lists and errors
long_lists               lists that are encoded while they are sent
access                   authentication and authorization
in_flight                limits of concurrent requests, and the seats reserved for Leases and components
objects                  the handlers of stored objects
query, bodies            parameters and bodies of requests
media                    the format that the client asks for
watching, watch_events   watches, and the format of their events
converted_watch          watches of custom resources that a webhook converts
forwarding               passes requests on to other servers
sandbox                  keeps pages of other servers from using this one
discovery                documents about the server: API discovery, OpenAPI, health
metrics, request_counts  /metrics

No module here knows a kind by name: package `subresources` has the handlers of single kinds.
"""

from typing import TYPE_CHECKING

from apiserver.server.http.access import authorization_request, authorize, selected
from apiserver.server.http.bodies import (
    patch_options,
    patch_type,
    read_configuration,
    read_object,
    read_object_of,
    read_patch,
    write_options,
)
from apiserver.server.http.discovery import openapi_v2_response
from apiserver.server.http.in_flight import InFlight
from apiserver.server.http.media import PROTOBUF, ResponseFormat
from apiserver.server.http.objects import Handlers
from apiserver.server.http.pipeline import Extension, Interceptor, Pipeline, Serve
from apiserver.server.http.query import parse_bool, parse_number, parse_selection
from apiserver.server.http.requests import OTHER_VERB, Request, RequestInfo, Target, request_timeout_s
from apiserver.server.http.responses import (
    LIST_FORMS,
    READ_FORMS,
    BodyStream,
    Outlet,
    Responder,
    Response,
    Tunnel,
    decode_content,
    error_response,
    object_response,
    text_response,
    warning_values,
)
from apiserver.server.http.sandbox import allow_page, key_of, opens_page, without_origin
from apiserver.server.http.time_limits import SWEEP_S, TimeLimit
from apiserver.server.http.watch_events import encode_error
from apiserver.server.http.watching import read_stream
from kvcluster.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.server.http.connections import HttpServer
    from apiserver.server.http.forwarding import ArrivingBody, forward
else:  # these modules import aiohttp, which takes longer than everything else
    __getattr__ = lazy_getattr(__name__, connections=["HttpServer"], forwarding=["ArrivingBody", "forward"])
