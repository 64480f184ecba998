"""Splits a value into words, and says what each one stands for in its run.

    "http://10.96.3.7:80/web-x7k2p"     http : / / <address of service/web> : 80 / web - *

Nothing is guessed from the shape of a word: it stands for an object only if an object of the run has it. So a reference
to a deleted object differs from a reference to its successor, and an address that no object has is compared as it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from apiserver.client import Object
from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.comparing.names import DIGIT, UID, StableNames, find_occurrences
from apiserver.explore.comparing.predicates import is_terminating_pod
from apiserver.explore.comparing.times import TIME, is_near, parse_time
from apiserver.explore.differences import NODE, POD, SERVICE, ObjectName

GENERATED = "it has a generated name or a hash"
OWN_STATE = "it belongs to this copy of the cluster"
PLACEMENT = "it depends on the node of a pod"
RECENT_TIME = "it has a time of the run"

_ANY_NODE = "<node>"
_ADDRESS = (
    r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?!\.?\d)|(?<![\w:])(?:[0-9a-f]{1,4}:){2,7}(?::[0-9a-f]{1,4}){1,5}(?![\w:])"
)
_PEM = r"-----BEGIN [A-Z ]+-----[^-]+-----END [A-Z ]+-----"
_SPECIAL = re.compile(f"{_PEM}|{UID}|{_ADDRESS}|(?P<time>{TIME})")
_ALPHANUMERIC = re.compile(r"[a-zA-Z0-9]")
_NAME_CHARACTER = re.compile(r"[\w-]")
_WORD = re.compile(r"eyJ[\w-]+\.[\w-]+\.[\w-]+|[A-Za-z0-9+/]{32,}\w*={0,2}|\w+(?:\.\d\w*)*|.", re.DOTALL)
"""Matches one word of a value: a JWT, a base64 string, a word or a number, or any other single character.

A JWT or a base64 string is kept whole, because parts of two random ones could agree by chance.
"""


class Token(NamedTuple):
    """A word of a value.

    Attributes:
        text: The word itself.
        meaning: What it stands for, such as "<uid of site/blog>"; "" if it stands only for itself.
        group: The API group of the object in `meaning`.
        is_incidental: Whether only the meaning counts, even if the references agree on the text.
        loss: If only the meaning is compared, and that can hide a change of the text, the reason for the report, such
            as "it has a generated name or a hash". Otherwise "".
        time_s: The seconds since the epoch, for a time that is far from the run.
        is_recent_time: Whether it is a time of the run.
    """

    text: str
    meaning: str = ""
    group: str = ""
    is_incidental: bool = False
    loss: str = ""
    time_s: float | None = None
    is_recent_time: bool = False

    @property
    def stable(self) -> str:
        """The text to compare between runs: the meaning, such as "<uid of site/blog>", or else the word itself."""
        return self.meaning or self.text


class Tokenizer:
    """Splits the values of one run into tokens, and recognizes that run's UIDs, addresses, generated names and times.

    Args:
        state: The state of the run.
        names: Its stable names.
        is_literal: Whether each word stands only for itself.
        has_placement: Whether the scheduler has placed a pod in the references. Only then may a key such as "node-0"
            depend on its choice.
    """

    def __init__(self, state: EndState, names: StableNames, *, is_literal: bool, has_placement: bool) -> None:
        self._has_placement = has_placement
        self.state = state
        self._names = names
        self._is_literal = is_literal
        self._cache: dict[str, list[Token]] = {}
        self._own = {
            text: Token(text, meaning, is_incidental=True, loss=OWN_STATE) for text, meaning in state.own_values.items()
        }
        self._known = {
            text: Token(text, pattern, is_incidental=True, loss=GENERATED) for text, pattern in names.chosen.items()
        }
        self._known.update(self._own)

        # These strings are one token each, unless a character next to them makes them part of a longer name.
        self._whole = dict.fromkeys([*names.chosen, *(text for text in self._own if ":" in text)], _ALPHANUMERIC)
        for name in state.names_by_kind.get(NODE, ()):
            self._whole[name.name] = _NAME_CHARACTER

        # The last owner of an address wins.
        self._owners: dict[str, tuple[ObjectName, Object]] = {}
        existing = [
            (name, state.objects[name]) for kind in (NODE, POD, SERVICE) for name in state.names_by_kind.get(kind, ())
        ]
        existing.sort(key=lambda entry: not is_terminating_pod(*entry))
        for name, obj in (*state.deleted, *existing):
            if name.group_kind == NODE:
                for token in _describe_node(obj, is_chosen=name.name in state.chosen_nodes):
                    self._known[token.text] = token
            for address in _list_addresses(name, obj):
                self._owners[address] = name, obj

    def split(self, text: str) -> Sequence[Token]:
        """Returns the words of a string, including its spaces and punctuation."""
        if text not in self._cache:
            if self._is_literal:
                self._cache[text] = [Token(word) for word in _WORD.findall(text)]
            else:
                self._cache[text] = self._split_at_names(text)
        return self._cache[text]

    def is_plain(self, text: str) -> bool:
        """Returns whether a string has no word that must be interpreted, such as a UID, an IP address or a time."""
        return not any(token.meaning or token.time_s is not None for token in self.split(text))

    def split_label(self, label: str) -> Sequence[Token]:
        """Returns the words of the key of a map, or of the name of an item."""
        if self._has_placement:
            return self.split(label)
        return [Token(token.text) if token.meaning == _ANY_NODE else token for token in self.split(label)]

    def stabilize(self, label: str) -> str:
        """Returns a label in which each word is replaced by what it stands for."""
        return "".join([token.meaning or token.text for token in self.split_label(label)])

    def _split_at_names(self, text: str) -> list[Token]:
        spans = []
        for start, end in find_occurrences(text, self._whole):
            neighbors = text[start - 1 : start] + text[end : end + 1]
            if not self._whole[text[start:end]].search(neighbors):
                spans.append((start, end, self._known[text[start:end]]))
        for start, end in self._names.find_random_parts(text):
            spans.append((start, end, Token(text[start:end], "*", is_incidental=True, loss=GENERATED)))
        tokens = []
        position = 0
        for start, end, token in sorted(spans, key=lambda entry: (entry[0], -entry[1])):
            if start >= position:
                tokens += [*self._split_at_special(text[position:start]), token]
                position = end
        return tokens + self._split_at_special(text[position:])

    def _split_at_special(self, text: str) -> list[Token]:
        tokens = []
        position = 0
        if DIGIT.search(text) or "-----BEGIN" in text:
            for match in _SPECIAL.finditer(text):
                token = self._read_time(match[0]) if match["time"] else self._look_up(match[0])
                if token is not None:
                    tokens += [*self._split_words(text[position : match.start()]), token]
                    position = match.end()
        return tokens + self._split_words(text[position:])

    def _split_words(self, text: str) -> list[Token]:
        return [self._own.get(word) or Token(word) for word in _WORD.findall(text)]

    def _read_time(self, text: str) -> Token | None:
        if (time_s := parse_time(text, self.state.periods)) is None:
            return None
        if is_near(time_s, self.state.periods):
            return Token(text, "<time>", is_incidental=True, loss=RECENT_TIME, is_recent_time=True)
        return Token(text, time_s=time_s)

    def _look_up(self, text: str) -> Token:
        """Returns the token for a UID, an address or a certificate."""
        if text in self._owners:
            name, obj = self._owners[text]
            owner, loss = self._describe_owner(name, obj["metadata"].get("uid"))
            # The address of a Service is fixed if the references agree on it.
            return Token(text, f"<address of {owner}>", is_incidental=name.group_kind == POD, loss=loss)
        if text in self._known:
            return self._known[text]
        if text in self._names.by_uid:
            name = self._names.by_uid[text]
            owner, loss = self._describe_owner(name, text)
            return Token(text, f"<uid of {owner}>", name.group, is_incidental=True, loss=loss)
        return Token(text)

    def _describe_owner(self, name: ObjectName, uid: str) -> tuple[str, str]:
        """Returns how a token names the object that has a UID or an address, such as "a deleted pod/web-*", and the
        token's `loss`.
        """
        stable = self._names.translate(name)
        loss = GENERATED if "*" in stable.name else ""
        obj = self.state.objects.get(name)
        if obj is None or obj["metadata"].get("uid") != uid or is_terminating_pod(name, obj):
            return f"a deleted {stable}", loss
        return str(stable), loss


def _list_addresses(name: ObjectName, obj: Object) -> list[str]:
    if name.group_kind == POD and not obj.get("spec", {}).get("hostNetwork"):
        return [entry.get("ip", "") for entry in obj.get("status", {}).get("podIPs") or ()]
    if name.group_kind == SERVICE:
        return obj.get("spec", {}).get("clusterIPs") or []
    return []


def _describe_node(node: Object, *, is_chosen: bool) -> Iterator[Token]:
    """Yields tokens for the name, the UID and the addresses of a node. With `is_chosen`, they equal those of any node.

    The scheduler's choice of a node depends on the order of the pods, which a fault changes.
    """
    metadata = node["metadata"]
    addresses = [entry["address"] for entry in (node.get("status") or {}).get("addresses") or ()]
    meanings = {**dict.fromkeys(addresses, "<address of a node>"), metadata.get("uid"): "<uid of a node>"}
    for text, meaning in {**meanings, metadata["name"]: _ANY_NODE}.items():
        yield Token(text, meaning, is_incidental=is_chosen, loss=PLACEMENT)
