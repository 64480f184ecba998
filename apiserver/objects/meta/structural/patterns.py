"""Compiles the user-supplied regular expressions of schemas and CEL rules with RE2.

RE2 has Go's syntax, and takes time proportional to the input and the pattern. Python's `re` could take
years for a pattern such as ^(a|a?)+$.

Upstream: Go's package regexp.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Any

from apiserver.objects.meta.offloading import AbandonedError, current_call

MAX_PATTERN = 20_000
"""Maximum length of a pattern, in characters.

A longer one is rejected as too large, which bounds the time and memory for compiling it.
"""
MAX_CACHED_PATTERNS = 128
"""The number of compiled patterns that are cached.

The least recently used one is evicted. Each may hold megabytes of RE2's state, which speaks against more.
"""
MAX_CACHED_MATCHES, MAX_CACHED_CHARS = 4096, 128
"""The number and length of strings whose results `has_match` caches.

The least recently used result is evicted. Short strings, such as names, recur; together the limits bound the keys to
512 KiB.
"""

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
_TOKEN = r"(?s)\\Q.*?(?:\\E|\Z)|\\[pP](?:\{[^{}]*+\}|.)|\\.|\[:\^?[a-z]++:\]|\[\^?\]?|\]"
_CATEGORIES = {
    "Letter": "L", "Lowercaseletter": "Ll", "Uppercaseletter": "Lu", "Titlecaseletter": "Lt", "Modifierletter": "Lm",
    "Otherletter": "Lo", "Mark": "M", "Combiningmark": "M", "Spacingmark": "Mc", "Enclosingmark": "Me",
    "Nonspacingmark": "Mn", "Number": "N", "Decimalnumber": "Nd", "Digit": "Nd", "Letternumber": "Nl",
    "Othernumber": "No", "Punctuation": "P", "Punct": "P", "Connectorpunctuation": "Pc", "Dashpunctuation": "Pd",
    "Closepunctuation": "Pe", "Finalpunctuation": "Pf", "Initialpunctuation": "Pi", "Otherpunctuation": "Po",
    "Openpunctuation": "Ps", "Symbol": "S", "Currencysymbol": "Sc", "Modifiersymbol": "Sk", "Mathsymbol": "Sm",
    "Othersymbol": "So", "Separator": "Z", "Lineseparator": "Zl", "Paragraphseparator": "Zp", "Spaceseparator": "Zs",
    "Other": "C", "Control": "Cc", "Cntrl": "Cc", "Format": "Cf", "Privateuse": "Co", "Surrogate": "Cs",
}  # fmt: skip
"""The long names of Unicode categories, which Go accepts since 1.25."""


class PatternError(ValueError):
    """An invalid regular expression. The message is Go's."""


@lru_cache(MAX_CACHED_PATTERNS)
def compile_pattern(pattern: str) -> Any:
    """Compiles a google-re2 pattern, which has the methods of re.Pattern, but no groups. Raises PatternError.

    The methods accept str or UTF-8 bytes; bytes are faster.
    """
    import re2  # noqa: PLC0415 - only schemas with patterns need it

    if len(pattern) > MAX_PATTERN:
        raise PatternError("error parsing regexp: expression too large")
    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    try:
        return re2.compile(_for_re2(pattern), options)
    except re2.error as problem:
        message, _, where = problem.args[0].decode("utf-8", "replace").partition(": ")
        raise PatternError(f"error parsing regexp: {_GO_MESSAGES.get(message, message)}: `{where}`") from None
    except UnicodeEncodeError:
        raise PatternError("error parsing regexp: invalid UTF-8") from None


def has_match(regex: Any, text: str) -> bool:
    """Returns whether a compiled pattern matches any part of the text. Raises AbandonedError."""
    return _cached_search(regex, text) if len(text) <= MAX_CACHED_CHARS else _search(regex, text)


def _search(regex: Any, text: str) -> bool:
    if current_call().is_abandoned:
        raise AbandonedError
    return regex.search(text.encode()) is not None


# Names, kinds and the like recur in most objects, and the Python wrapper of RE2 takes longer than the match itself.
_cached_search = lru_cache(MAX_CACHED_MATCHES)(_search)


def _for_re2(pattern: str) -> str:
    """Translates the escapes in which Go differs from RE2."""
    is_in_class = False

    def translate(match: re.Match[str]) -> str:
        nonlocal is_in_class
        token = match[0]
        if token == r"\C":
            raise PatternError(f"error parsing regexp: invalid escape sequence: `{token}`")
        if token[0] != "\\" and not token.startswith("[:"):
            is_in_class = not (token.endswith("]") and (is_in_class or token == "]"))
        return _unicode_class(token, is_in_class) if token[:2] in (r"\p", r"\P") else token

    return re.sub(_TOKEN, translate, pattern) if re.search(r"\\[pPC]", pattern) else pattern


def _unicode_class(token: str, is_in_class: bool) -> str:
    """Translates a class such as \\p{letter}. Go ignores case, spaces, dashes and underscores in its name."""
    written = token[2:].strip("{}")
    name = re.sub("[-_ ]", "", written.removeprefix("^")).capitalize()
    caret = "^" if written.startswith("^") != (token[1] == "P") else ""
    if name == "Ascii":
        return f"[:{caret}ascii:]" if is_in_class else f"[[:{caret}ascii:]]"
    is_known = name in _CATEGORIES or name in _CATEGORIES.values()
    return f"\\p{{{caret}{_CATEGORIES.get(name, name)}}}" if is_known else token
