"""Compiles the user-supplied regular expressions of schemas and CEL rules with RE2.

RE2 has Go's syntax, and takes time proportional to the input and the pattern. Python's `re` could take
years for a pattern such as ^(a|a?)+$.

Upstream: Go's package regexp.
"""

from __future__ import annotations

from typing import Any

MAX_PATTERN = 20_000
"""Maximum length of a pattern, in characters."""

# Go's message for each error of RE2.
_GO_MESSAGES = {
    "bad repetition operator": "invalid nested repetition operator",
    "invalid named capture group": "invalid named capture",
    "invalid perl operator": "invalid or unsupported Perl syntax",
    "invalid repetition size": "invalid repeat count",
    "missing )": "missing closing )",
    "missing ]": "missing closing ]",
    "no argument for repetition operator": "missing argument to repetition operator",
    "pattern too large - compile failed": "expression too large",
    "trailing \\": "trailing backslash at end of expression",
}


class PatternError(ValueError):
    """An invalid regular expression. The message is Go's."""


def compile_pattern(pattern: str) -> Any:
    """Compiles a google-re2 pattern, which has the methods of re.Pattern, but no groups. Raises PatternError.

    The methods accept str or UTF-8 bytes; bytes are faster. The library caches patterns.
    """
    import re2  # noqa: PLC0415 - only schemas with patterns need it

    if len(pattern) > MAX_PATTERN:
        raise PatternError("error parsing regexp: expression too large")
    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    try:
        return re2.compile(pattern, options)
    except re2.error as problem:
        message, _, where = problem.args[0].decode("utf-8", "replace").partition(": ")
        raise PatternError(f"error parsing regexp: {_GO_MESSAGES.get(message, message)}: `{where}`") from None
    except UnicodeEncodeError:
        raise PatternError("error parsing regexp: invalid UTF-8") from None
