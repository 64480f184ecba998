"""Validates email addresses for `format: email`. Python's email package accepts many invalid addresses.

All of these are valid: `a@example.com`, `a@example.com (comment)`, `Ann <a@example.com>`, `Team: a@example.com;`.

Upstream: Go's net/mail.ParseAddress.
"""

from __future__ import annotations

import re
from functools import cache

from apiserver.objects.meta.values.addresses import parse_ip

MAX_COMMENT_DEPTH = 8
"""An address with more deeply nested comments is invalid.

Go has no limit, but a regular expression needs one, and grows with it.
"""


@cache
def _address_pattern() -> re.Pattern[str]:
    """Compiles the grammar of RFC 5322. The only capture groups are domain literals: IP addresses in brackets."""
    comment = "(?!)"
    for _ in range(MAX_COMMENT_DEPTH):
        comment = rf"\((?>[^()\\]|\\.|{comment})*+\)"
    space = r"[ \t]*+"
    comments = f"{space}(?>{comment}{space})*+"
    control = r"\x00-\x08\x0a-\x1f\x7f"
    special = rf'{control} \t()<>\[\]:;@\\,"'
    quoted = rf'"(?>[^{control}"\\]|\\[^{control}])*+"'
    dot_atom = rf"[^{special}.]++(?>\.[^{special}.]++)*+"
    address = rf'{space}(?:{dot_atom}|(?!""){quoted})@{space}(?:{dot_atom}|\[([^\]]*+)\])'
    name = f"(?>(?:[^{special}]++|{quoted}){comments})++"
    mailbox = f"{space}(?:{address}|(?:{name})?<{address}>){comments}"
    return re.compile(f"{mailbox}|{space}{name}:{mailbox};{comments}", re.DOTALL)


def is_mail_address(text: str) -> bool:
    match = _address_pattern().fullmatch(text)
    if match is None:
        return False
    try:
        for literal in match.groups():
            if literal is not None:
                parse_ip(literal)
    except ValueError:
        return False
    return True
