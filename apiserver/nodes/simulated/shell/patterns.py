"""Matches the patterns of `case`, such as `*.tar.[gx]z`.

fnmatch would compile a regular expression, and neither that nor the search could be paid for step by step.
"""

from __future__ import annotations

import re

from apiserver.nodes.simulated.shell.budget import Budget

MAX_PATTERN = 100
"""A longer pattern is not evaluated, because the search for the end of each bracket expression takes quadratic time."""

# A "]" directly after "[" or "[!" is a member of the bracket expression. A "[" that is never closed is a character.
_ELEMENT = re.compile(r"\[(?:!.|[^!])[^\]]*\]|.", re.DOTALL)
_MEMBER = re.compile(r"(.)(?:-(.))?", re.DOTALL)


def is_understood(pattern: str) -> bool:
    """Returns False for a long pattern, a class such as `[[:digit:]]`, and `[^a]`, on which shells disagree."""
    return len(pattern) <= MAX_PATTERN and "[:" not in pattern and "[^" not in pattern


def matches(subject: str, pattern: str, budget: Budget) -> bool:
    """Returns whether a pattern that `is_understood` matches the whole subject. Raises LimitError."""
    budget.spend(items=len(pattern))
    elements: list[str] = _ELEMENT.findall(pattern)
    position = index = 0  # in the subject, and in the elements
    # After a mismatch, the last "*" takes one more character. It never helps to go back to an earlier "*".
    index_after_star: int | None = None
    position_after_star = 0
    while position < len(subject):
        element = elements[index] if index < len(elements) else ""
        budget.spend(items=1 + len(element) // 2)
        if element == "*":
            index += 1
            if index == len(elements):
                return True
            index_after_star, position_after_star = index, position
        elif _matches_character(subject[position], element):
            index += 1
            position += 1
        elif index_after_star is not None:
            position_after_star += 1
            index, position = index_after_star, position_after_star
        else:
            return False
    return all(element == "*" for element in elements[index:])


def _matches_character(character: str, element: str) -> bool:
    if len(element) <= 1:
        return element in ("?", character)
    is_negated = element.startswith("[!")
    members = element[1:-1].removeprefix("!")
    for first, last in _MEMBER.findall(members):
        if first <= character <= (last or first):
            return not is_negated
    return is_negated
