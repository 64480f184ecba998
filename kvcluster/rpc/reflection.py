"""gRPC server reflection (v1 and v1alpha), so that grpcurl and similar tools work without .proto files.

Upstream: google.golang.org/grpc/reflection.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final

from kvcluster import pb
from kvcluster.rpc.decoding import decode
from kvcluster.wire import BIDI, RpcMethod, ServiceCall, codes

_ALPHA: Final = "grpc.reflection.v1alpha.ServerReflection"


@cache
def _files_by_symbol() -> dict[str, Any]:
    """Maps the full name of every service, method, message, field, enum and value to its file."""
    files: dict[str, Any] = {}

    def add_message(message: Any, file: Any) -> None:
        files[message.full_name] = file
        for field in message.fields:
            files[field.full_name] = file
        for enum in message.enum_types:
            files[enum.full_name] = file
        for nested in message.nested_types:
            add_message(nested, file)

    for file in pb.FILES:
        for message in file.message_types_by_name.values():
            add_message(message, file)
        for enum in file.enum_types_by_name.values():
            files[enum.full_name] = file
        for service in file.services_by_name.values():
            files[service.full_name] = file
            for method in service.methods:
                files[method.full_name] = file
    return files


def _services() -> list[str]:
    names = [service.full_name for file in pb.FILES for service in file.services_by_name.values()]
    return sorted([*names, _ALPHA])


class ReflectionStream:
    """Sends one response per request, even for unknown names. Imported files are sent only once per stream."""

    def __init__(self, call: ServiceCall) -> None:
        self._call = call
        self._symbols = _files_by_symbol()
        self._sent: set[str] = set()

    def on_message(self, payload: bytes) -> None:
        request = decode(pb.ServerReflectionRequest, payload, self._call)
        if request is None:
            return
        response = pb.ServerReflectionResponse(valid_host=request.host, original_request=request)
        kind = request.WhichOneof("message_request")
        if kind is None:
            self._call.finish(codes.INVALID_ARGUMENT, "invalid MessageRequest: <nil>")
            return
        getattr(self, f"_{kind}")(response, getattr(request, kind))
        self._call.send(response.SerializeToString())

    def _list_services(self, response: Any, content: str) -> None:
        response.list_services_response.service.extend(pb.ServiceResponse(name=name) for name in _services())

    def _file_by_filename(self, response: Any, name: str) -> None:
        file = next((file for file in pb.FILES if file.name == name), None)
        self._add_file(response, file, name)

    def _file_containing_symbol(self, response: Any, symbol: str) -> None:
        self._add_file(response, self._symbols.get(symbol), symbol)

    def _file_containing_extension(self, response: Any, extension: Any) -> None:
        self._reject(response, extension.containing_type)

    def _all_extension_numbers_of_type(self, response: Any, name: str) -> None:
        """Responds with an empty list, because etcd's messages have no extensions."""
        if name in self._symbols:
            response.all_extension_numbers_response.base_type_name = name
        else:
            self._reject(response, name)

    def _add_file(self, response: Any, file: Any, name: str) -> None:
        if file is None:
            self._reject(response, name)
            return
        response.file_descriptor_response.file_descriptor_proto.append(file.serialized_pb)
        self._sent.add(file.name)
        for needed in file.dependencies:
            if needed.name not in self._sent:
                self._add_file(response, needed, needed.name)

    def _reject(self, response: Any, name: str) -> None:
        response.error_response.error_code = codes.NOT_FOUND
        response.error_response.error_message = f"not found: {name}"

    def on_half_close(self) -> None:
        self._call.finish()

    def on_cancel(self) -> None: ...

    def on_drain(self) -> None: ...


REFLECTION_METHODS: Final = {
    b"/grpc.reflection.v1.ServerReflection/ServerReflectionInfo": RpcMethod(BIDI, ReflectionStream),
    b"/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo": RpcMethod(BIDI, ReflectionStream),
}
