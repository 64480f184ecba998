"""gRPC health checks, server reflection, and etcd's downgrade calls."""

from __future__ import annotations

from typing import Any

import pytest
from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto

from kvcluster import pb

from .conftest import Bench, FakeCall

UNKNOWN, INVALID, NOT_FOUND, PRECONDITION = 2, 3, 5, 9
SERVING, SERVICE_UNKNOWN = pb.HealthCheckResponse.SERVING, pb.HealthCheckResponse.SERVICE_UNKNOWN


def test_health_knows_only_the_server_as_a_whole(bench: Bench) -> None:
    check = bench.services.methods[b"/grpc.health.v1.Health/Check"].handler
    for service, status in (("", (0, "")), ("etcdserverpb.KV", (NOT_FOUND, "unknown service"))):
        call = FakeCall()
        check(call, pb.HealthCheckRequest(service=service).SerializeToString())
        assert call.status == status
    for service, health in (("", SERVING), ("nothing", SERVICE_UNKNOWN)):
        stream = bench.stream("/grpc.health.v1.Health/Watch", pb.HealthCheckResponse)
        (response,) = stream.send(pb.HealthCheckRequest(service=service))
        assert (response.status, stream.call.is_active) == (health, True)


@pytest.mark.parametrize("version", ["v1", "v1alpha"])
def test_reflection_describes_the_served_methods(bench: Bench, version: str) -> None:
    """The returned files are enough to build all messages of a service."""
    stream = bench.stream(
        f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo", pb.ServerReflectionResponse
    )
    (listed,) = stream.send(pb.ServerReflectionRequest(list_services="*"))
    names = [service.name for service in listed.list_services_response.service]
    assert {"etcdserverpb.KV", "etcdserverpb.Auth", "v3lockpb.Lock", "grpc.health.v1.Health"} <= set(names)
    (found,) = stream.send(pb.ServerReflectionRequest(file_containing_symbol="etcdserverpb.KV"))
    pool = descriptor_pool.DescriptorPool()
    files = [FileDescriptorProto.FromString(data) for data in found.file_descriptor_response.file_descriptor_proto]
    for file in sorted(files, key=lambda file: len(file.dependency)):
        pool.Add(file)
    assert pool.FindServiceByName("etcdserverpb.KV").methods_by_name["Range"].input_type.name == "RangeRequest"
    (again,) = stream.send(pb.ServerReflectionRequest(file_by_filename="v3lock.proto"))
    assert len(again.file_descriptor_response.file_descriptor_proto) == 1  # what it imports was sent before


@pytest.mark.parametrize(
    "request_",
    [
        pb.ServerReflectionRequest(file_containing_symbol="etcdserverpb.Nothing"),
        pb.ServerReflectionRequest(file_by_filename="nothing.proto"),
        pb.ServerReflectionRequest(all_extension_numbers_of_type="Nothing"),
        pb.ServerReflectionRequest(
            file_containing_extension=pb.ExtensionRequest(containing_type="etcdserverpb.PutRequest", extension_number=9)
        ),
    ],
)
def test_reflection_of_an_unknown_symbol_is_a_not_found_response(bench: Bench, request_: Any) -> None:
    stream = bench.stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", pb.ServerReflectionResponse)
    (response,) = stream.send(request_)
    assert response.error_response.error_code == NOT_FOUND
    assert stream.call.is_active


def test_empty_reflection_request_ends_the_stream(bench: Bench) -> None:
    stream = bench.stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", pb.ServerReflectionResponse)
    assert stream.send(b"") == []
    assert stream.call.status[0] == INVALID


VALIDATE, ENABLE, CANCEL = range(3)


def downgrade(bench: Bench, action: int, version: str = "") -> Any:
    return bench.call("Maintenance/Downgrade", pb.DowngradeRequest(action=action, version=version))


def test_downgrade_is_enabled_and_cancelled(bench: Bench) -> None:
    def info() -> tuple[bool, str]:
        status = bench.call("Maintenance/Status", pb.StatusRequest())
        return status.downgradeInfo.enabled, status.downgradeInfo.targetVersion

    assert downgrade(bench, VALIDATE, "3.6").version == "3.7"
    assert info() == (False, "")
    assert downgrade(bench, ENABLE, "3.6").version == "3.7"
    assert info() == (True, "3.6.0")
    assert downgrade(bench, ENABLE, "3.6.2") == (PRECONDITION, "etcdserver: cluster has a downgrade job in progress")
    assert downgrade(bench, CANCEL).version == "3.7"
    assert info() == (False, "")
    assert downgrade(bench, CANCEL).version == "3.7"


@pytest.mark.parametrize("action", [VALIDATE, ENABLE])
@pytest.mark.parametrize(
    ("version", "text"),
    [
        ("3.7", "invalid downgrade target version"),
        ("3.5", "invalid downgrade target version"),
        ("2.5", "invalid downgrade target version"),
        ("", "wrong downgrade target version format"),
        ("x", "wrong downgrade target version format"),
        ("3", "wrong downgrade target version format"),
        ("3." + "9" * 5000, "wrong downgrade target version format"),
    ],
)
def test_downgrade_is_limited_to_one_minor_version(bench: Bench, action: int, version: str, text: str) -> None:
    assert downgrade(bench, action, version) == (INVALID, f"etcdserver: {text}")


def test_unknown_downgrade_action_is_an_error(bench: Bench) -> None:
    assert downgrade(bench, 7, "3.6") == (UNKNOWN, "etcdserver: unknown method")
