"""The gateway's tables convert generated messages as protobuf's json_format does."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest
from google.protobuf.json_format import MessageToDict

from kvcluster import pb
from kvcluster.server.http import gateway_json
from kvcluster.server.http.gateway_codec import is_list, read_canonical, write_message
from kvcluster.server.http.gateway_pieces import encode_pieces
from tests.helpers.repetitions import integration_after

REQUESTS = [pb.RangeRequest, pb.TxnRequest, pb.WatchRequest, pb.LeaseGrantRequest, pb.MemberAddRequest, pb.AlarmRequest]
RESPONSES = [pb.RangeResponse, pb.TxnResponse, pb.WatchResponse, pb.StatusResponse, pb.HashKVResponse, pb.AlarmResponse]
ODD_VALUES = [None, True, 1, -1, 2**63, 2**64, "1", "01", " 1", "1_0", "", "YQ", "YQ=", "YR==", "YQ==\n", "-_8=", "é"]
ODD_VALUES += ["YWJj=", "YWJj====", "PUT", "KEY", [], [None], [1], ["a"], [{}], {}, {"unknown": 1}]


def draw_document(generator: random.Random, descriptor: Any, depth: int = 0) -> dict[str, Any]:
    def draw_value(field: Any) -> Any:
        if field.message_type is not None:
            return draw_document(generator, field.message_type, depth + 1)
        if field.enum_type is not None:
            return generator.choice(field.enum_type.values).name
        choices = {
            field.TYPE_BYTES: ["", "YQ==", "+/8=", "YWJj" * generator.choice([1, 41, 60, 6000])],
            field.TYPE_STRING: ["", "a", 'é"\n<'],
            field.TYPE_BOOL: [False, True],
            field.TYPE_INT64: [0, 7, "-1", str(2**63 - 1)],
            field.TYPE_UINT64: [0, 7, str(2**64 - 1)],
        }
        return generator.choice(choices.get(field.type, [0, 7]))

    fields = {
        (field.containing_oneof or field).name: field
        for field in generator.sample(list(descriptor.fields), len(descriptor.fields))
    }
    return {
        generator.choice([field.name, field.json_name]): (
            [draw_value(field) for _ in range(generator.randrange(4))] if is_list(field) else draw_value(field)
        )
        for field in fields.values()
        if depth < 4 and generator.random() < 0.8
    }


def damage(generator: random.Random, document: dict[str, Any], descriptor: Any) -> None:
    """Gives one field an odd value, or a second name."""
    field = generator.choice(list(descriptor.fields))
    value = document.get(field.name) or document.get(field.json_name)
    if field.message_type is not None and value and generator.random() < 0.8:
        damage(generator, generator.choice(value) if is_list(field) else value, field.message_type)
    else:
        name = field.name if field.name in document or generator.random() < 0.1 else field.json_name
        document[name] = generator.choice(ODD_VALUES)


@pytest.mark.parametrize("seed", integration_after(1, range(5)))
@pytest.mark.parametrize("response_class", RESPONSES)
def test_responses_are_written_as_by_protobuf(response_class: Any, seed: int):
    generator = random.Random(seed)
    for _ in range(20):
        document = draw_document(generator, response_class.DESCRIPTOR)
        message = response_class.FromString(gateway_json.parse_request(response_class, document))
        expected = json.dumps(MessageToDict(message, preserving_proto_field_name=True), separators=(",", ":")).encode()
        assert write_message(message) == expected
        assert b"".join(encode_pieces(message.DESCRIPTOR, [message.SerializeToString()])) == expected


@pytest.mark.parametrize("seed", integration_after(1, range(5)))
@pytest.mark.parametrize("request_class", REQUESTS)
def test_a_request_that_the_tables_accept_is_read_as_by_the_general_path(
    monkeypatch: pytest.MonkeyPatch, request_class: Any, seed: int
):
    monkeypatch.setattr(gateway_json, "read_canonical", lambda request_class, document: None)
    generator, accepted = random.Random(seed), 0
    for number in range(200):
        document = draw_document(generator, request_class.DESCRIPTOR, depth=1)
        if number % 4:
            damage(generator, document, request_class.DESCRIPTOR)
        if (payload := read_canonical(request_class, document)) is not None:
            assert payload == gateway_json.parse_request(request_class, document), document
            accepted += 1
    assert accepted > 10


@pytest.mark.parametrize("innermost", [{}, {"success": [{"request_put": {"key": "YQ=="}}]}])
def test_the_tables_read_five_levels_of_transactions(monkeypatch: pytest.MonkeyPatch, innermost: dict[str, Any]):
    monkeypatch.setattr(gateway_json, "read_canonical", lambda request_class, document: None)
    document = innermost
    for _ in range(4):
        document = {"success": [{"request_txn": document}]}
        assert read_canonical(pb.TxnRequest, document) == gateway_json.parse_request(pb.TxnRequest, document)
    for _ in range(2):
        document = {"success": [{"request_txn": document}]}
    assert read_canonical(pb.TxnRequest, document) is None
