"""Round trips of random objects of every kind, compared with google.protobuf's classes."""

from __future__ import annotations

from random import Random

import pytest
from google.protobuf.message import Message
from hypothesis import given, settings
from hypothesis import strategies as st

from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.schemas import find_type, types
from apiserver.objects.meta import decode_typed, with_zero_values
from apiserver.objects.protobuf import decode_message, decode_object, encode_message, encode_object, fields_of, messages
from tests.apiserver.objects.protobuf import reference_messages as reference

with using_features(find_features(DEFAULT_VERSION)):
    KINDS = sorted(
        name
        for name, fields in messages().items()
        if fields.get("metadata") == "1 meta.v1.ObjectMeta" and not name.endswith("PodTemplateSpec")
    )
OTHERS = ["meta.v1.DeleteOptions", "meta.v1.Status", "meta.v1.APIResourceList", "meta.v1.APIGroupList"]


def test_table_has_all_kinds():
    assert len(KINDS) > 70
    assert {"core.v1.Pod", "apps.v1.Deployment", "apiextensions.v1.CustomResourceDefinition"} <= set(KINDS)


@pytest.mark.parametrize("name", KINDS + OTHERS)
@settings(max_examples=4, deadline=None, database=None)
@given(seed=st.integers(0, 2**32))
def test_round_trip(name: str, seed: int):
    obj = reference.random_object(name, Random(seed))
    body = encode_message(name, obj)
    assert decode_message(name, body) == obj

    expected = reference.new_message(name)
    reference.fill(expected, name, obj)
    found = reference.new_message(name)
    found.ParseFromString(body)
    assert _without_empty_inlines(found, name) == _without_empty_inlines(expected, name)

    # The decoder for JSON gives the same object, even if the JSON has zeros for missing fields.
    if name in types():
        assert decode_typed(with_zeros := reference.add_zero_values(name, obj), find_type(name)) == []
        assert with_zeros == with_zero_values(obj, find_type(name))

    as_go_writes = reference.new_message(name)
    reference.fill(as_go_writes, name, obj, zeros=True)
    assert decode_message(name, as_go_writes.SerializeToString()) == obj


def _without_empty_inlines(message, name: str) -> bytes:
    """The message as bytes in a fixed order, without empty embedded structs, which an encoder may write or omit."""
    _drop(message, name)
    return message.SerializeToString(deterministic=True)


def _drop(message, name: str) -> None:
    for descriptor, value in message.ListFields():
        if descriptor.type != descriptor.TYPE_MESSAGE:
            continue
        if descriptor.message_type.GetOptions().map_entry:
            inner = descriptor.message_type.fields_by_name["value"]
            if inner.type == inner.TYPE_MESSAGE:
                for item in value.values():
                    _drop(item, "")
        elif not isinstance(value, Message):
            for item in value:
                _drop(item, "")
        else:
            _drop(value, "")
            if descriptor.name in INLINES and not value.ListFields():
                message.ClearField(descriptor.name)


with using_features(find_features(DEFAULT_VERSION)):
    INLINES = {field.name for name in messages() for field in fields_of(name) if field.inline}


def test_objects_include_their_type():
    pod = {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": "x"}, "spec": {}}
    assert decode_object("core.v1.Pod", encode_object("core.v1.Pod", pod)) == pod
