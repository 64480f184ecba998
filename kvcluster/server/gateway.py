"""The JSON gateway: serves etcd's RPCs as POST requests with JSON bodies, like etcd's grpc-gateway.

    /v3/kv/range {"key": "Zm9v"}  ─▶ RangeRequest ─▶ method table ─▶ RangeResponse ─▶ {"header": {…}, "kvs": […], "count": "1"}

The JSON is protobuf's standard mapping with the field names of the .proto files: 64-bit numbers as strings, bytes in base64,
default values omitted. Unknown fields are ignored, and camelCase names are accepted too. A stream is one JSON document per line,
{"result": {…}}, each flushed at once; the requests of a stream follow each other in the body. /v3beta and /v3alpha are the same
as /v3.

Upstream: api/etcdserverpb/gw.
"""

from __future__ import annotations

import asyncio
import codecs
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any

from aiohttp import WSMsgType, web
from google.protobuf.json_format import MessageToDict, ParseDict, ParseError
from google.protobuf.message import Message

from kvcluster import pb
from kvcluster.process.thread_pool import TransientThreadPool
from kvcluster.server.driver import Driver
from kvcluster.server.queued_call import QueuedCall
from kvcluster.wire import Metadata, Methods, RpcMethod, ServerStreamHandler, parse_timeout
from kvcluster.wire import codes as grpc_codes

PREFIXES = ("/v3/", "/v3beta/", "/v3alpha/")
LARGE_BYTES = 64 * 1024
"""Larger responses are converted to JSON on a thread, because that takes milliseconds."""
_encoder = TransientThreadPool(1, "json")
"""The JSON encoder's pool: one thread, because threads compete for the GIL. A disconnect drops a queued request."""
TOO_DEEP = "the body is nested too deeply"
MAX_STREAM_DOCUMENT_BYTES = 4 * 1024 * 1024
"""Maximum size of one request of a stream, as JSON."""
MAX_UNREAD_BYTES = 16 * 1024 * 1024
"""Limit on a stream's responses that the client has not read. A further request then closes the stream."""

_PATHS: dict[str, tuple[str, ...]] = {
    "KV": ("Range kv/range", "Put kv/put", "DeleteRange kv/deleterange", "Txn kv/txn", "Compact kv/compaction"),
    "Watch": ("Watch watch",),
    "Lease": (
        "LeaseGrant lease/grant", "LeaseRevoke lease/revoke kv/lease/revoke", "LeaseKeepAlive lease/keepalive",
        "LeaseTimeToLive lease/timetolive kv/lease/timetolive", "LeaseLeases lease/leases kv/lease/leases",
    ),
    "Cluster": (
        "MemberAdd cluster/member/add", "MemberRemove cluster/member/remove", "MemberUpdate cluster/member/update",
        "MemberList cluster/member/list", "MemberPromote cluster/member/promote",
    ),
    "Maintenance": (
        "Alarm maintenance/alarm", "Status maintenance/status", "Defragment maintenance/defragment",
        "Hash maintenance/hash", "HashKV maintenance/hashkv", "Snapshot maintenance/snapshot",
        "MoveLeader maintenance/transfer-leadership", "Downgrade maintenance/downgrade",
    ),
    "Auth": (
        "AuthEnable auth/enable", "AuthDisable auth/disable", "AuthStatus auth/status",
        "Authenticate auth/authenticate", "UserAdd auth/user/add", "UserGet auth/user/get", "UserList auth/user/list",
        "UserDelete auth/user/delete", "UserChangePassword auth/user/changepw", "UserGrantRole auth/user/grant",
        "UserRevokeRole auth/user/revoke", "RoleAdd auth/role/add", "RoleGet auth/role/get", "RoleList auth/role/list",
        "RoleDelete auth/role/delete", "RoleGrantPermission auth/role/grant", "RoleRevokePermission auth/role/revoke",
    ),
    "Lock": ("Lock lock/lock", "Unlock lock/unlock"),
    "Election": (
        "Campaign election/campaign", "Proclaim election/proclaim", "Leader election/leader",
        "Observe election/observe", "Resign election/resign",
    ),
}  # fmt: skip
"""For each service, its RPCs and their paths below /v3/."""

_HTTP_STATUS = {
    grpc_codes.OK: 200,
    grpc_codes.CANCELLED: 499,
    grpc_codes.UNKNOWN: 500,
    grpc_codes.INVALID_ARGUMENT: 400,
    grpc_codes.DEADLINE_EXCEEDED: 504,
    grpc_codes.NOT_FOUND: 404,
    grpc_codes.ALREADY_EXISTS: 409,
    grpc_codes.PERMISSION_DENIED: 403,
    grpc_codes.RESOURCE_EXHAUSTED: 429,
    grpc_codes.FAILED_PRECONDITION: 400,
    grpc_codes.ABORTED: 409,
    grpc_codes.OUT_OF_RANGE: 400,
    grpc_codes.UNIMPLEMENTED: 501,
    grpc_codes.INTERNAL: 500,
    grpc_codes.UNAVAILABLE: 503,
    grpc_codes.DATA_LOSS: 500,
    grpc_codes.UNAUTHENTICATED: 401,
}

JSON_TYPE = {"Content-Type": "application/json"}
RESPONSE_HEADERS = JSON_TYPE | {"Grpc-Metadata-Content-Type": "application/grpc"}


class GatewayRoute:
    """One RPC in the gateway. `client_streams` and `server_streams` are as declared in its .proto file."""

    def __init__(self, method: Any, path: bytes) -> None:
        self.path = path
        self.request_class: type[Message] = getattr(pb, method.input_type.name)
        self.response_class: type[Message] = getattr(pb, method.output_type.name)
        self.client_streams: bool = method.client_streaming
        self.server_streams: bool = method.server_streaming


def build_routes() -> dict[str, GatewayRoute]:
    """Returns all routes by their path below /v3/."""
    services = {service.name: service for file in pb.FILES for service in file.services_by_name.values()}
    routes: dict[str, GatewayRoute] = {}
    for name, lines in _PATHS.items():
        service = services[name]
        for line in lines:
            rpc, *paths = line.split()
            route = GatewayRoute(service.methods_by_name[rpc], f"/{service.full_name}/{rpc}".encode())
            routes |= dict.fromkeys(paths, route)
    return routes


class BadRequest(Exception):
    """An invalid body: the message and gRPC code of the response."""

    def __init__(self, message: str, code: int = grpc_codes.INVALID_ARGUMENT) -> None:
        super().__init__(message)
        self.code = code


def parse_request(route: GatewayRoute, document: Any) -> bytes:
    """Converts a JSON request to protobuf bytes. Raises BadRequest."""
    if document is None:
        document = {}
    if not isinstance(document, dict):
        raise BadRequest(
            f"json: cannot unmarshal {_json_type_name(document)} into {route.request_class.DESCRIPTOR.full_name}"
        )
    try:
        fields = _resolve_fields(document, route.request_class.DESCRIPTOR)
        return ParseDict(fields, route.request_class(), ignore_unknown_fields=True).SerializeToString()
    except RecursionError as error:
        raise BadRequest(TOO_DEEP) from error
    except (ParseError, ValueError, TypeError, OverflowError) as error:
        raise BadRequest(str(error)) from error


_BASE64 = re.compile(r"[A-Za-z0-9+/_-]*={0,2}")


def _resolve_fields(document: dict[str, Any], descriptor: Any) -> dict[str, Any]:
    """Returns the fields of a message by their names in the .proto file. Raises BadRequest.

    As in etcd's gateway, the camelCase name wins if a field is given by both names, and the field declared last wins in
    a oneof.
    """
    chosen: dict[str, Any] = {}
    oneofs: dict[str, Any] = {}
    for name, value in document.items():
        field = descriptor.fields_by_name.get(name)
        if field is None:
            field = descriptor.fields_by_camelcase_name.get(name)
        elif field.camelcase_name != name and field.camelcase_name in document:
            continue
        if field is None or value is None:
            continue
        if field.containing_oneof is not None:
            other = oneofs.setdefault(field.containing_oneof.name, field)
            if other.index > field.index:
                continue
            if other is not field:
                del chosen[other.name]
                oneofs[field.containing_oneof.name] = field
        is_list = isinstance(value, list)
        items = [_validate_value(item, field) for item in (value if is_list else (value,))]
        chosen[field.name] = items if is_list else items[0]
    return chosen


def _validate_value(value: Any, field: Any) -> Any:
    """Validates one value of a field. Raises BadRequest for invalid base64, or an unknown or non-integer enum value."""
    if field.message_type is not None:
        return _resolve_fields(value, field.message_type) if isinstance(value, dict) else value
    if field.type == field.TYPE_BYTES and value is not None:
        if not isinstance(value, str):
            raise BadRequest(f"json: cannot unmarshal {_json_type_name(value)} into the bytes of {field.full_name}")
        if not _BASE64.fullmatch(value):
            raise BadRequest(f"illegal base64 data in {field.full_name}")
    elif field.enum_type is not None:
        if isinstance(value, str) and value not in field.enum_type.values_by_name:
            raise BadRequest(f"unknown value {_dumps(_dumps(value))} for enum {field.enum_type.full_name}")
        if isinstance(value, float):
            raise BadRequest(f"json: cannot unmarshal number {value} into {field.enum_type.full_name}")
    return value


def _json_type_name(document: Any) -> str:
    return {list: "array", dict: "object", str: "string", bool: "bool"}.get(type(document), "number")


def encode_response(route: GatewayRoute, chunks: Sequence[bytes]) -> str:
    """Converts a protobuf response, given as chunks, to JSON."""
    message = route.response_class.FromString(b"".join(chunks))
    fields = MessageToDict(message, preserving_proto_field_name=True)
    return f"{{{','.join(f'{_dumps(name)}:{_encode_field(value)}' for name, value in fields.items())}}}"


def _encode_body(route: GatewayRoute, chunks: Sequence[bytes]) -> bytes:
    return encode_response(route, chunks).encode()


_dumps = json.JSONEncoder(separators=(",", ":")).encode


def _encode_field(value: Any) -> str:
    """Encodes the elements of a list one by one, because the encoder holds the GIL for a whole call."""
    return f"[{','.join(map(_dumps, value))}]" if isinstance(value, list) else _dumps(value)


def _error_body(code: int, message: str) -> str:
    """Encodes an error as JSON: `error` is the field of etcd 3.5 and older, `details` that of newer gateways."""
    return json.dumps({"error": message, "code": code, "message": message, "details": []}, separators=(",", ":"))


def _error(code: int, message: str) -> web.Response:
    return web.Response(status=_HTTP_STATUS.get(code, 500), body=_error_body(code, message).encode(), headers=JSON_TYPE)


def text_response(status: int, text: str, headers: dict[str, str] | None = None) -> web.Response:
    """Builds a plain text response as Go's net/http sends it."""
    fixed = {"Content-Type": "text/plain; charset=utf-8", "X-Content-Type-Options": "nosniff"}
    return web.Response(status=status, text=f"{text}\n", headers=fixed | (headers or {}))


def extract_metadata(request: web.BaseRequest) -> Metadata:
    """Returns the metadata of a call: Grpc-Metadata-… headers, the token, and the marker of the gateway."""
    found: dict[str, str | bytes] = {"grpcgateway-accept": request.headers.get("Accept", "*/*")}
    for name, value in request.headers.items():
        lowered = name.lower()
        if lowered.startswith("grpc-metadata-"):
            found[lowered.removeprefix("grpc-metadata-")] = value
        elif lowered == "authorization":
            found[lowered] = value
    return found


_DELIMITERS = re.compile(r'["\\{}]')


class JsonStreamSplitter:
    """Splits a stream of JSON objects: `feed` takes data as it arrives and returns the complete objects.

    Finds the end of an object by counting braces outside of strings; the json module validates the content.
    """

    def __init__(self) -> None:
        self._utf8 = codecs.getincrementaldecoder("utf-8")()
        self._buffer = ""
        self._offset = 0
        self._depth = 0
        self._is_in_string = False

    def feed(self, data: bytes) -> list[Any]:
        """Adds data and returns the objects that are now complete. Raises BadRequest if it is invalid or too large."""
        try:
            self._buffer += self._utf8.decode(data)
        except UnicodeDecodeError as error:
            raise BadRequest(f"the body is not UTF-8: {error}") from error
        found = []
        while (end := self._find_end()) is not None:
            found.append(_first_document(self._buffer[:end]))
            self._buffer, self._offset = self._buffer[end:], 0
        if len(self._buffer) > MAX_STREAM_DOCUMENT_BYTES:
            raise BadRequest("a request of the stream is too large", grpc_codes.RESOURCE_EXHAUSTED)
        return found

    def _find_end(self) -> int | None:
        """Returns the end offset of the first object, or None. Continues where the last search stopped."""
        if not self._depth:
            self._buffer = self._buffer.lstrip()
            self._offset = 0
            if self._buffer and self._buffer[0] != "{":
                raise BadRequest(f"invalid character {self._buffer[0]!r} looking for the beginning of an object")
        offset = self._offset
        while (delimiter := _DELIMITERS.search(self._buffer, offset)) is not None:
            offset = delimiter.end()
            match delimiter[0]:
                case "\\":
                    if offset >= len(self._buffer):
                        self._offset = offset - 1
                        return None
                    offset += 1
                case '"':
                    self._is_in_string = not self._is_in_string
                case "{" if not self._is_in_string:
                    self._depth += 1
                case "}" if not self._is_in_string:
                    self._depth -= 1
                    if not self._depth:
                        return offset
        self._offset = len(self._buffer)
        return None

    def finish(self) -> None:
        """Handles the end of the body. Raises BadRequest if an object is incomplete."""
        if self._buffer.strip():
            raise BadRequest("unexpected EOF")


class Gateway:
    """Serves requests below PREFIXES.

    Args:
        max_message_bytes: The maximum size of a request as protobuf.
        body_s: The timeout for receiving the body of a unary request.
    """

    def __init__(self, driver: Driver, methods: Methods, max_message_bytes: int, *, body_s: float = 30.0) -> None:
        self._body_s = body_s
        self._driver = driver
        self._methods = methods
        self._max_message_bytes = max_message_bytes
        self._routes = build_routes()

    def handles(self, path: str) -> bool:
        return path.startswith(PREFIXES)

    async def handle(self, request: web.BaseRequest, headers: Mapping[str, str]) -> web.StreamResponse:
        """Handles a gateway request. `headers` are added to every response."""
        route = self._routes.get(request.path.split("/", 2)[2])
        if route is None:
            return text_response(404, "Not Found")
        if request.method == "GET" and request.headers.get("Upgrade", "").lower() == "websocket":
            return await self._websocket(request, route)
        if request.method != "POST":
            return text_response(405, "Method Not Allowed")
        method = self._methods[route.path]
        try:
            timeout = request.headers.get("Grpc-Timeout")
            timeout_s = None if timeout is None else parse_timeout(timeout.encode())
        except ValueError:
            return _error(grpc_codes.INVALID_ARGUMENT, f"invalid grpc-timeout: {timeout}")
        call = QueuedCall(extract_metadata(request), request.remote or "")
        try:
            async with asyncio.timeout(timeout_s):
                if route.server_streams:
                    return await self._stream(request, route, method, call, headers)
                return await self._unary(request, route, method, call)
        except BadRequest as error:
            return _error(error.code, str(error))
        except TimeoutError:
            return _error(grpc_codes.DEADLINE_EXCEEDED, "context deadline exceeded")

    # ---- unary ----

    async def _unary(
        self, request: web.BaseRequest, route: GatewayRoute, method: RpcMethod, call: QueuedCall
    ) -> web.Response:
        async with asyncio.timeout(self._body_s):
            body = await self._read_body(request)
        payload = parse_request(route, _first_document(body))
        self._check_size(payload)
        method.handler(call, payload)
        self._driver.wake()
        try:
            chunks = await call.responses.get()
        finally:
            self._abandon(call, None)
        if chunks is None:
            return _error(*call.status)
        if sum(map(len, chunks)) > LARGE_BYTES:
            encoded = await _encoder.run(lambda: _encode_body(route, chunks))
        else:
            encoded = _encode_body(route, chunks)
        return web.Response(body=encoded, headers=RESPONSE_HEADERS)

    async def _read_body(self, request: web.BaseRequest) -> str:
        body_chunks: list[bytes] = []
        size = 0
        async for chunk in request.content.iter_any():
            size += len(chunk)
            if size > 4 * self._max_message_bytes:
                raise BadRequest(
                    f"grpc: received message larger than max ({size} vs. {self._max_message_bytes})",
                    grpc_codes.RESOURCE_EXHAUSTED,
                )
            body_chunks.append(chunk)
        return _decode(b"".join(body_chunks))

    def _check_size(self, payload: bytes) -> None:
        if len(payload) > self._max_message_bytes:
            raise BadRequest(
                f"grpc: received message larger than max ({len(payload)} vs. {self._max_message_bytes})",
                grpc_codes.RESOURCE_EXHAUSTED,
            )

    # ---- streams ----

    async def _stream(
        self,
        request: web.BaseRequest,
        route: GatewayRoute,
        method: RpcMethod,
        call: QueuedCall,
        headers: Mapping[str, str],
    ) -> web.StreamResponse:
        """Sends the headers with the first message; errors before it are reported like those of a unary call."""
        handler: ServerStreamHandler = method.handler(call)
        reading = asyncio.ensure_future(self._feed(request.content.iter_any(), route, handler, call))
        response = web.StreamResponse(headers={**headers, **RESPONSE_HEADERS})

        async def write(line: str) -> None:
            if not response.prepared:
                await response.prepare(request)
            await response.write(line.encode())

        try:
            await self._write(route, handler, call, write)
            if call.status[0] != grpc_codes.OK:
                if not response.prepared:
                    return _error(*call.status)
                await write(_stream_error(*call.status))
            if not response.prepared:
                await response.prepare(request)
            await response.write_eof()
        finally:
            reading.cancel()
            self._abandon(call, handler)
        return response

    async def _write(
        self,
        route: GatewayRoute,
        handler: ServerStreamHandler,
        call: QueuedCall,
        write: Callable[[str], Awaitable[None]],
    ) -> None:
        """Writes responses, one per line, until the call completes."""
        while (chunks := await call.responses.get()) is not None:
            await write(f'{{"result":{encode_response(route, chunks)}}}\n')
            if call.record_written(sum(map(len, chunks))) and call.is_active:
                handler.on_drain()
                self._driver.wake()

    async def _feed(
        self, body_chunks: AsyncIterator[bytes], route: GatewayRoute, handler: ServerStreamHandler, call: QueuedCall
    ) -> None:
        """Passes the client's documents to the service; only the first if the RPC takes a single request."""
        splitter = JsonStreamSplitter()
        count = 0
        try:
            async for chunk in body_chunks:
                for document in splitter.feed(chunk):
                    payload = parse_request(route, document)
                    self._check_size(payload)
                    if not call.is_active:
                        return
                    if call.buffered_bytes > MAX_UNREAD_BYTES:
                        raise BadRequest("the client does not read its responses", grpc_codes.RESOURCE_EXHAUSTED)
                    count += 1
                    if count == 1 or route.client_streams:
                        handler.on_message(payload)
                        self._driver.wake()
            splitter.finish()
        except BadRequest as error:
            self._reject(call, handler, error)
            return
        except (ConnectionError, web.RequestPayloadError):
            self._abandon(call, handler)
            return
        if call.is_active:
            if not count and not route.client_streams:
                handler.on_message(b"")
            handler.on_half_close()
            self._driver.wake()

    def _reject(self, call: QueuedCall, handler: ServerStreamHandler, error: BadRequest) -> None:
        """Fails a stream because of an invalid request, and notifies the service.

        As in etcd, INVALID_ARGUMENT is reported as UNKNOWN.
        """
        if call.is_active:
            code = grpc_codes.UNKNOWN if error.code == grpc_codes.INVALID_ARGUMENT else error.code
            call.finish(code, str(error))
            handler.on_cancel()
            self._driver.wake()

    def _abandon(self, call: QueuedCall, handler: ServerStreamHandler | None) -> None:
        if call.abandon(handler):
            self._driver.wake()

    # ---- websockets ----

    async def _websocket(self, request: web.BaseRequest, route: GatewayRoute) -> web.StreamResponse:
        """Serves a stream over a websocket, for browsers: one document per message, in both directions."""
        if not route.server_streams:
            return text_response(405, "Method Not Allowed")
        socket = web.WebSocketResponse(max_msg_size=MAX_STREAM_DOCUMENT_BYTES)
        await socket.prepare(request)
        call = QueuedCall(extract_metadata(request), request.remote or "")
        handler: ServerStreamHandler = self._methods[route.path].handler(call)
        reading = asyncio.ensure_future(self._feed_socket(socket, route, handler, call))
        try:
            await self._write(route, handler, call, socket.send_str)
            if call.status[0] != grpc_codes.OK:
                await socket.send_str(_stream_error(*call.status))
        except ConnectionError:
            pass
        finally:
            reading.cancel()
            self._abandon(call, handler)
            await socket.close()
        return socket

    async def _feed_socket(
        self, socket: web.WebSocketResponse, route: GatewayRoute, handler: ServerStreamHandler, call: QueuedCall
    ) -> None:
        async def body_chunks() -> AsyncIterator[bytes]:
            async for message in socket:
                if message.type in (WSMsgType.TEXT, WSMsgType.BINARY):
                    yield message.data.encode() if isinstance(message.data, str) else message.data

        await self._feed(body_chunks(), route, handler, call)
        if call.is_active:  # the client has disconnected
            call.finish()
            handler.on_cancel()
            self._driver.wake()


def _stream_error(code: int, message: str) -> str:
    error = {"code": code, "message": message, "details": []}
    return json.dumps({"error": error}, separators=(",", ":")) + "\n"


def _decode(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError as error:
        raise BadRequest(f"the body is not UTF-8: {error}") from error


def _first_document(text: str) -> Any:
    """Parses the first document; what follows it is ignored, as in etcd. Raises BadRequest."""
    stripped = text.lstrip()
    if not stripped:
        return None
    try:
        return json.JSONDecoder().raw_decode(stripped)[0]
    except RecursionError as error:
        raise BadRequest(TOO_DEEP) from error
    except ValueError as error:  # also for a number with more than 4300 digits
        raise BadRequest(f"invalid JSON: {error}") from error
