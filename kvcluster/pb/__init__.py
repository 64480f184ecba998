"""etcd's v3 messages, and those of container runtimes, as protobuf classes in a private descriptor pool.

Every Python etcd client registers `etcdserverpb.*` in protobuf's default pool, so two of them in one process conflict. These
classes are built from a checked-in descriptor set in a separate pool, so kvcluster can be imported together with any of them.

Messages of all packages have their short names here (`pb.PutRequest`, `pb.KeyValue`, `pb.LockRequest`); no name occurs twice.
Enum values are attributes of their message (`pb.Event.DELETE`, `pb.Compare.EQUAL`); the only top-level enum is `pb.AlarmType`.
Sources: proto/*.proto, compiled by `make proto`. Types: __init__.pyi.

Upstream: api/etcdserverpb, api/mvccpb and api/authpb in etcd; k8s.io/cri-api.
"""

import pkgutil
from enum import IntEnum

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory
from google.protobuf.descriptor import FileDescriptor

FILES: list[FileDescriptor] = []
"""The file descriptors, including services."""


def _load() -> None:
    # importlib.resources would add tempfile, shutil and random to the start of a member.
    descriptor_set = pkgutil.get_data(__name__, "descriptors.binpb")
    pool = descriptor_pool.DescriptorPool()
    names = globals()
    for file in descriptor_pb2.FileDescriptorSet.FromString(descriptor_set).file:
        descriptor = pool.AddSerializedFile(file.SerializeToString())
        FILES.append(descriptor)
        for name, message in descriptor.message_types_by_name.items():
            names[name] = message_factory.GetMessageClass(message)
        for name, enum in descriptor.enum_types_by_name.items():
            names[name] = IntEnum(name, {value.name: value.number for value in enum.values})


_load()
