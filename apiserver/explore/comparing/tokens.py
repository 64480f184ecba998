"""Splits a value into words, and says what each one stands for in its run.

    "http://10.96.3.7:80/web-x7k2p"     http : / / <address of service/web> : 80 / web - *

Nothing is guessed from the shape of a word: it stands for an object only if an object of the run has it. So a reference
to a deleted object differs from a reference to its successor, and an address that no object has is compared as it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from apiserver.client import Object, is_deleting
from apiserver.explore.comparing.end_state import NODE, POD, SERVICE, EndState
from apiserver.explore.comparing.masks import OWN_STATE, PLACEMENT
from apiserver.explore.comparing.names import UID, StableNames, any_of
from apiserver.explore.comparing.times import TIME, is_near, parse_time
from apiserver.explore.differences import ObjectName

GENERATED = "it has a generated name or a hash"
RECENT_TIME = "it has a time of the run"

_ADDRESS = (
    r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)|(?<![\w:])(?:[0-9a-f]{1,4}:){2,7}(?::[0-9a-f]{1,4}){1,5}(?![\w:])"
)
_PEM = r"-----BEGIN [A-Z ]+-----[^-]+-----END [A-Z ]+-----"
_SPECIAL = re.compile(f"{_PEM}|{UID}|{_ADDRESS}|(?P<time>{TIME})")
_WORD = re.compile(r"eyJ[\w-]+\.[\w-]+\.[\w-]+|[A-Za-z0-9+/]{32,}\w*={0,2}|\w+(?:\.\d\w*)*|.", re.DOTALL)
"""A JWT, base64, a word or number, or one other character. Parts of the first two could agree by chance."""


class Token(NamedTuple):
    """A word of a value.

    Attributes:
        text: The word itself.
        meaning: What it stands for, such as "<uid of site/blog>"; "" if it stands only for itself.
        group: The API group of the object in `meaning`.
        is_incidental: Whether only the meaning counts, even if the references agree on the text.
        loss: Why a comparison of the meaning misses some changes of the text; "" if it misses none.
        time_s: The seconds since the epoch, for a time that is far from the run.
    """

    text: str
    meaning: str = ""
    group: str = ""
    is_incidental: bool = False
    loss: str = ""
    time_s: float | None = None

    @property
    def stable(self) -> str:
        """The form that is the same in all runs, as far as one run can tell."""
        return self.meaning or self.text


class Tokenizer:
    """Splits the values of one run. `stable` has the stable name of each of its objects."""

    def __init__(self, state: EndState, names: StableNames, stable: Mapping[ObjectName, ObjectName]) -> None:
        self._periods = state.periods
        self._known = {
            text: Token(text, pattern, is_incidental=True, loss=GENERATED) for text, pattern in names.chosen.items()
        }
        self._own = {
            text: Token(text, meaning, is_incidental=True, loss=OWN_STATE) for text, meaning in state.own_values.items()
        }
        # This pattern is compiled for each state, so it has only short names. A certificate is one token anyway.
        words = any_of([*self._known, *(text for text in self._own if ":" in text)])
        nodes = any_of(name.name for name in state.objects if name.group_kind == NODE)
        self._names = re.compile(  # a UID stays whole, since it may contain a random part by chance
            rf"(?<![a-zA-Z0-9]){words}(?![a-zA-Z0-9])|(?<![\w-]){nodes}(?![\w-])|{UID}|(?P<part>{names.random_parts})"
        )
        self._known.update(self._own)
        existing = [(name, obj, is_terminating_pod(name, obj)) for name, obj in state.objects.items()]
        objects = [*((name, obj, True) for name, obj in state.deleted), *sorted(existing, key=lambda row: not row[2])]
        for name, obj, is_deleted in objects:  # the last owner of an address wins
            if name.group_kind == NODE:
                tokens = _describe_node(obj, is_chosen=name.name in state.chosen_nodes)
            else:
                tokens = _describe_object(stable[name], obj, is_deleted=is_deleted)
            self._known.update({token.text: token for token in tokens})
        self._cache: dict[str, tuple[Token, ...]] = {}

    def split(self, text: str) -> tuple[Token, ...]:
        """Returns the words of a string, including its spaces and punctuation."""
        if text not in self._cache:
            self._cache[text] = tuple(self._split(text, [self._names, _SPECIAL]))
        return self._cache[text]

    def _split(self, text: str, patterns: Sequence[re.Pattern[str]]) -> Iterator[Token]:
        """Splits a string at the matches of the first pattern, and what is between them by the others."""
        if not patterns:
            yield from (self._own.get(word) or Token(word) for word in _WORD.findall(text))
            return
        end = 0
        for match in patterns[0].finditer(text):
            if token := self._interpret(match):
                yield from self._split(text[end : match.start()], patterns[1:])
                yield token
                end = match.end()
        yield from self._split(text[end:], patterns[1:])

    def _interpret(self, match: re.Match[str]) -> Token | None:
        text = match[0]
        if match.lastgroup == "part":
            return Token(text, "*", is_incidental=True, loss=GENERATED)
        if match.lastgroup != "time":
            return self._known.get(text) or Token(text)
        if (time_s := parse_time(text, self._periods)) is None:
            return None
        if is_near(time_s, self._periods):
            return Token(text, "<time>", is_incidental=True, loss=RECENT_TIME)
        return Token(text, time_s=time_s)


def is_terminating_pod(name: ObjectName, obj: Object) -> bool:
    """Returns whether a pod only waits for its grace period. It counts as deleted, since runs vary in duration."""
    return name.group_kind == POD and is_deleting(obj) and not obj["metadata"].get("finalizers")


def _describe_object(name: ObjectName, obj: Object, *, is_deleted: bool) -> Iterator[Token]:
    owner, loss = f"a deleted {name}" if is_deleted else str(name), GENERATED if "*" in name.name else ""
    if uid := obj["metadata"].get("uid"):
        yield Token(uid, f"<uid of {owner}>", name.group, is_incidental=True, loss=loss)
    if name.group_kind == POD and not obj.get("spec", {}).get("hostNetwork"):
        for pod_ip in obj.get("status", {}).get("podIPs") or ():
            yield Token(pod_ip.get("ip", ""), f"<address of {owner}>", is_incidental=True, loss=loss)
    elif name.group_kind == SERVICE:
        for address in obj.get("spec", {}).get("clusterIPs") or ():
            yield Token(address, f"<address of {owner}>", loss=loss)  # it is fixed if the references agree on it


def _describe_node(node: Object, *, is_chosen: bool) -> Iterator[Token]:
    """Yields what identifies a node. The scheduler's choice depends on the order of the pods, which a fault changes."""
    metadata = node["metadata"]
    addresses = [entry["address"] for entry in (node.get("status") or {}).get("addresses") or ()]
    meanings = {**dict.fromkeys(addresses, "<address of a node>"), metadata.get("uid"): "<uid of a node>"}
    for text, meaning in {**meanings, metadata["name"]: "<node>"}.items():
        yield Token(text, meaning, is_incidental=is_chosen, loss=PLACEMENT)
