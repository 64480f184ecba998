"""The requests that the client encodes without protobuf."""

from __future__ import annotations

import pytest

from kvcluster import pb
from kvcluster.client import codec


@pytest.mark.parametrize("size", [0, 1, 127, 128, 20_000])
@pytest.mark.parametrize(("lease", "prev_kv"), [(0, False), (-7, True)])
def test_a_put_is_what_protobuf_would_encode(size: int, lease: int, prev_kv: bool):
    expected = pb.PutRequest(key=b"k" * size, value=b"v" * size, lease=lease, prev_kv=prev_kv)
    assert pb.PutRequest.FromString(codec.encode_put(expected.key, expected.value, lease, prev_kv)) == expected
