"""The field that a member appends to its StatusResponse, to identify itself as kvcluster rather than etcd.

etcd's clients ignore it, like any unknown field. The load tester uses it to name the server in reports.
"""

from __future__ import annotations

from typing import Final

from kvcluster.support.encoding.varints import encode_varint

_FIELD_NUMBER: Final = 1000
_LENGTH_DELIMITED: Final = 2
_NAME: Final = b"kvcluster"

STATUS_MARKER: Final = encode_varint(_FIELD_NUMBER << 3 | _LENGTH_DELIMITED) + encode_varint(len(_NAME)) + _NAME
