"""kvcluster.pb creates its message classes from a descriptor set, with either implementation of protobuf."""

from __future__ import annotations

import subprocess
import sys

import pytest

from kvcluster import pb

PRINT_ENCODED_REQUEST = (
    "request = pb.TxnRequest(compare=[pb.Compare(key=b'k', target=pb.Compare.MOD, mod_revision=7)],"
    " success=[pb.RequestOp(request_put=pb.PutRequest(key=b'k', value=b'v', lease=-1))]);"
    "print(request.SerializeToString().hex())"
)


def test_fields_of_messages_have_the_exported_classes():
    request = pb.TxnRequest(compare=[pb.Compare(key=b"k")])
    assert type(request.compare[0]) is pb.Compare
    assert type(pb.ResponseOp().response_range) is pb.RangeResponse
    assert pb.Event.DELETE == 1 and pb.AlarmType(1).name == "NOSPACE"


def test_all_messages_and_services_are_exported():
    for file in pb.FILES:
        for name, descriptor in file.message_types_by_name.items():
            assert getattr(pb, name).DESCRIPTOR is descriptor
    services = {service for file in pb.FILES for service in file.services_by_name}
    assert {"KV", "Watch", "Lease", "Cluster", "Maintenance", "Auth"} <= services


@pytest.mark.integration
def test_protobufs_python_implementation_encodes_the_same_bytes():
    code = f"from kvcluster import pb; {PRINT_ENCODED_REQUEST}"
    outputs = [
        subprocess.run(
            [sys.executable, "-c", code], capture_output=True, text=True, check=True,
            env={"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation},
        ).stdout
        for implementation in ("python", "upb")
    ]  # fmt: skip
    assert outputs[0] == outputs[1]
