"""Extracts the actionable part from a message of a kubelet, the scheduler or a controller."""

from __future__ import annotations

import re

MAX_SEARCHED_CHARS = 4096
"""Only this many characters of a message are searched.

A custom resource may report a message of any length. Some of the patterns take quadratic time, and the messages that
they are for are far shorter.
"""
DETAILS = tuple(
    (re.compile(pattern), template)
    for pattern, template in (
        (r'cannot run (?:"|its command).*', r"\g<0>"),
        (r"(?:the command ended with )?exit code \d+.*", r"\g<0>"),
        (r'(?:pull|pulling|unpack) image ("[^"]+").*not found', r"image \1 not found"),
        (r'(?:pull|pulling|unpack) image ("[^"]+")', r"cannot pull image \1"),
        (r'storageclass\.storage\.k8s\.io ("[^"]+") not found', r"storage class \1 not found"),
        (r'failed calling (webhook "[^"]+"): .*: ([^:]+)$', r"\1: \2"),
        (r"exceeded quota: [^,]+", r"\g<0>"),
        (r': (\w+ "[^"]+" not found)$', r"\1"),
        (r"nodes are available: (.*?)\.?$", r"\1"),
        (r"is forbidden: (.*)", r"\1"),
        (r"missing request for \S+ in container \S+", r"\g<0>"),
        (r"[Pp]robe (?:failed|errored).*: ([^:]+: [^:]+)$", r"\1"),
    )
)
"""Patterns and their replacements. The first that matches is used."""


def find_detail(message: str, reason: str) -> str:
    """Returns the part of a message that tells the user what to fix; by default, all that follows the reason."""
    line = " ".join(message[:MAX_SEARCHED_CHARS].split())
    for pattern, template in DETAILS:
        if match := pattern.search(line):
            return match.expand(template)
    return "" if line == reason else line.removeprefix(f"{reason}: ")
