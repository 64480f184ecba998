"""etcd's v3 messages, and those of container runtimes, as protobuf classes in a private descriptor pool.

Every Python etcd client registers `etcdserverpb.*` in protobuf's default pool, so two of them in one process conflict. These
classes are built from a checked-in descriptor set in a separate pool, so kvcluster can be imported together with any of them.

Messages of all packages have their short names here (`pb.PutRequest`, `pb.KeyValue`, `pb.LockRequest`); no name occurs twice.
Enum values are attributes of their message (`pb.Event.DELETE`, `pb.Compare.EQUAL`); the only top-level enum is `pb.AlarmType`.
Sources: proto/*.proto, compiled by `make proto`. Types: __init__.pyi.

Upstream: api/etcdserverpb, api/mvccpb and api/authpb in etcd; k8s.io/cri-api.
"""

# ruff: noqa: PLC0415 - protobuf's C module is optional, and its public modules are slow to load

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from google.protobuf.internal import api_implementation
from google.protobuf.internal.enum_type_wrapper import EnumTypeWrapper
from google.protobuf.message import Message

DESCRIPTOR_SET: bytes = Path(__file__).with_name("descriptors.binpb").read_bytes()


def _open_pool() -> tuple[Any, Callable[[Any], type[Message]]]:
    """Returns a descriptor pool, and the function that creates a class from a descriptor.

    protobuf's public modules return the C implementation, but first import its Python version, which takes half as long as all
    modules of a member. So they are used only if this protobuf has another implementation or has moved the C module.
    """
    if api_implementation.Type() == "upb":
        try:
            from google._upb import _message
            from google.protobuf.pyext.cpp_message import GeneratedProtocolMessageType

            return _message.DescriptorPool(), lambda descriptor: GeneratedProtocolMessageType(
                descriptor.name, (Message,), {"DESCRIPTOR": descriptor, "__module__": None}
            )
        except (ImportError, AttributeError):
            pass
    from google.protobuf import descriptor_pool, message_factory

    return descriptor_pool.DescriptorPool(), message_factory.GetMessageClass


_pool, _class_of = _open_pool()


def _files() -> Iterator[bytes]:
    """Yields the serialized files of the descriptor set, which consists only of repeated field 1.

    It is parsed by hand, because importing protobuf's descriptor_pb2 takes longer than loading all these messages.
    """
    at = 0
    while at < len(DESCRIPTOR_SET):
        assert DESCRIPTOR_SET[at] == 0x0A
        at += 1
        size = shift = 0
        while True:
            byte = DESCRIPTOR_SET[at]
            at += 1
            size |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                break
        yield DESCRIPTOR_SET[at : at + size]
        at += size


FILES: list[Any] = []
"""The file descriptors, including services."""


def _load() -> None:
    names = globals()
    for file in _files():
        descriptor = _pool.AddSerializedFile(file)
        FILES.append(descriptor)
        for name, message in descriptor.message_types_by_name.items():
            names[name] = _class_of(message)
        for name, enum in descriptor.enum_types_by_name.items():
            names[name] = EnumTypeWrapper(enum)


_load()
