"""The syntax of the http and https URLs of a member. Upstream: NewURLs in client/pkg/types, and Go's package net/url.

Python's `urlsplit` cannot decide this: it drops tabs and newlines, and accepts almost any character in a host.
"""

from __future__ import annotations

import re

CONTROL_CHARACTER = r"[\x00-\x1f\x7f]"

_ESCAPE = r"%[0-9a-f]{2}"
_PLAIN = r"[-a-z0-9._~!$&'()*+,;=]"
_IN_HOST = rf'{_PLAIN}|[<>"]|[^\x00-\x7f]|%25'
_URL = rf"""
    https?://
    (( {_PLAIN} | [:@] | {_ESCAPE} )* @)?                # the user and the password
    (
        ( {_IN_HOST} | %[89a-f][0-9a-f] )*               # a name, whose ASCII characters must not be escaped
        | \[ [0-9a-f:.]+ (%25 ({_IN_HOST})+)? \]         # an IPv6 address with its zone
    )
    :[0-9]*                                              # no path may follow the port, not even a slash
    (\? [^#]*)?
    (\# ( [^%] | {_ESCAPE} )*)?
"""


def has_member_url_syntax(url: str) -> bool:
    """Returns whether a URL has the form that etcd requires. The values of its address and port are not checked."""
    if re.search(CONTROL_CHARACTER, url):
        return False
    return re.fullmatch(_URL, url, re.VERBOSE | re.IGNORECASE | re.ASCII) is not None
