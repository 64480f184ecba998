"""Parses the name of an image, for the default of its pull policy.

Upstream: pkg/util/parsers, and the grammar of github.com/distribution/reference.
"""

from __future__ import annotations

import re
from functools import lru_cache

_LABEL = "[a-zA-Z0-9](?:[a-zA-Z0-9-]*[a-zA-Z0-9])?"
_SEGMENT = "[a-z0-9]+(?:(?:[._]|__|-+)[a-z0-9]+)*"
_REFERENCE = re.compile(
    rf"(?:(?:{_LABEL}(?:\.{_LABEL})*|\[[a-fA-F0-9:]+\])(?::[0-9]+)?/)?(?P<path>{_SEGMENT}(?:/{_SEGMENT})*)"
    r"(?::(?P<tag>\w[\w.-]{0,127}))?"
    r"(?:@(?P<digest>sha256:[a-f0-9]{64}|sha384:[a-f0-9]{96}|sha512:[a-f0-9]{128}))?",
    re.ASCII,
)
_IMAGE_ID = re.compile("[a-f0-9]{64}")
_MAX_PATH = 255


@lru_cache(maxsize=1024)
def pull_policy(image: str) -> str:
    """Returns the default pull policy: Always for the tag "latest", which is implied without a tag and a digest.

    A malformed name, such as the placeholder "IMAGE", has no tag.
    """
    has_tag_or_digest = ":" in image.rpartition("/")[2]
    if has_tag_or_digest and ":latest" not in image:
        return "IfNotPresent"  # whether the name is malformed or not
    match = _REFERENCE.fullmatch(image)
    implied = "" if "/" in image else "library/"
    if match is None or len(implied + match["path"]) > _MAX_PATH or _IMAGE_ID.fullmatch(image):
        return "IfNotPresent"
    return "Always" if match["tag"] == "latest" or not (match["tag"] or match["digest"]) else "IfNotPresent"
