"""The permission for all keys of a lease is checked without visiting each key."""

from __future__ import annotations

import pytest

from kvcluster.apply import check_keys
from kvcluster.auth import ANONYMOUS, AuthInfo
from kvcluster.auth.ranges import KeyRanges
from kvcluster.errors import PermissionDeniedError

PERMITTED = KeyRanges([(b"a", b"b"), (b"c", b""), (b"e", b"f")])
KEYS = sorted([b"c", *(prefix + b"%d" % number for prefix in (b"a", b"e") for number in range(5000))])


def count_checks(keys: list[bytes]) -> int:
    checked = []

    def check(auth_info: AuthInfo, key: bytes, range_end: bytes) -> None:
        checked.append(key)
        if not PERMITTED.contains_range(key, range_end):
            raise PermissionDeniedError

    check_keys(check, ANONYMOUS, keys)
    return len(checked)


def test_keys_in_several_permitted_ranges_need_few_checks() -> None:
    assert count_checks(KEYS) < 60


@pytest.mark.parametrize("forbidden", [b"\0", b"b", b"c\0", b"d", b"f"])
def test_one_forbidden_key_is_found(forbidden: bytes) -> None:
    with pytest.raises(PermissionDeniedError):
        count_checks(sorted([*KEYS, forbidden]))
