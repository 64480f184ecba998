"""Finds the objects of a label selector, and the selectors of an object, without a scan of their namespace.

Both directions use *terms*. An object with the label app=web in the namespace shop has three of them:

    shop/app=web    for the requirements `app=web` and `app in (web,db)`
    shop/app        for the requirement `app`
    shop            for a selector without such requirements, such as `app!=db`

Terms only narrow the candidates: the whole selector is still tested on each of them.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable
from typing import NamedTuple

from apiserver.client.informer import Informer
from apiserver.client.objects import key_of, split_key
from apiserver.objects.meta import AnyObject
from apiserver.objects.meta.selectors import EXISTS, IN, LabelSelector

LABEL_INDEX = "label terms"


def list_terms(obj: AnyObject) -> list[str]:
    """Returns the terms of an object."""
    metadata = obj["metadata"]
    namespace = metadata.get("namespace") or ""
    terms = [namespace]
    for name, value in (metadata.get("labels") or {}).items():
        terms.append(f"{namespace}/{name}")
        terms.append(f"{namespace}/{name}={value}")
    return terms


def _choose_terms(namespace: str, selector: LabelSelector, count: Callable[[str], int]) -> list[str]:
    """Returns terms of which each selected object has exactly one.

    They come from the requirement with the lowest `count` of index entries, because many applications may share a label
    such as app.kubernetes.io/instance.
    """
    if selector.is_nothing:
        return []
    choices = []
    for name, operator, values in selector.requirements:
        if operator == IN:
            choices.append([f"{namespace}/{name}={value}" for value in values])
        elif operator == EXISTS:
            choices.append([f"{namespace}/{name}"])
    return min(choices, key=lambda terms: sum(map(count, terms)), default=[namespace])


def index_labels[ObjectT: AnyObject](informer: Informer[ObjectT]) -> None:
    """Adds the index that `find_selected` needs. All users of the informer share it."""
    informer.store.add_index(LABEL_INDEX, list_terms)


def find_selected[ObjectT: AnyObject](
    informer: Informer[ObjectT], namespace: str, selector: LabelSelector, index: str = LABEL_INDEX
) -> list[ObjectT]:
    """Returns the cached objects of a namespace that match a selector.

    To search only some objects, name an `index` that has the result of `list_terms` for them, and nothing for the others.
    """
    store = informer.store
    selected = []
    for term in _choose_terms(namespace, selector, lambda term: store.count(index, term)):
        for obj in store.by_index(index, term):
            if selector.matches(obj["metadata"].get("labels")):
                selected.append(obj)
    return selected


class _Entry(NamedTuple):
    """A selector, the terms under which it is indexed, and the position of its key in results."""

    selector: LabelSelector
    terms: list[str]
    position: int


class SelectorIndex:
    """The selectors of objects such as Services, by the keys of these objects. Each applies to the namespace in its key."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}
        self._by_term: dict[str, dict[str, LabelSelector]] = {}
        self._positions = itertools.count()

    def follow[ObjectT: AnyObject](
        self, informer: Informer[ObjectT], read_selector: Callable[[ObjectT], LabelSelector]
    ) -> None:
        """Keeps the selectors of an informer's objects up to date. Call it before adding handlers that use this index."""
        informer.add_handler(
            on_change=lambda obj: self.set(key_of(obj), read_selector(obj)),
            on_delete=lambda obj: self.remove(key_of(obj)),
        )

    def find(self, key: str) -> LabelSelector | None:
        """Returns the selector of a key, or None."""
        entry = self._entries.get(key)
        return None if entry is None else entry.selector

    def set(self, key: str, selector: LabelSelector) -> None:
        """Adds or replaces the selector of a key."""
        old = self._entries.get(key)
        if old is not None and old.selector == selector:
            return
        position = next(self._positions) if old is None else old.position
        self.remove(key)
        namespace, _ = split_key(key)
        terms = _choose_terms(namespace, selector, lambda term: len(self._by_term.get(term, ())))
        self._entries[key] = _Entry(selector, terms, position)
        for term in terms:
            self._by_term.setdefault(term, {})[key] = selector

    def remove(self, key: str) -> None:
        """Removes the selector of a key, if there is one."""
        entry = self._entries.pop(key, None)
        if entry is None:
            return
        for term in entry.terms:
            del self._by_term[term][key]
            if not self._by_term[term]:
                del self._by_term[term]

    def find_selecting(self, obj: AnyObject) -> list[str]:
        """Returns the keys whose selectors match an object, in the order in which the keys were added."""
        if not self._by_term:
            return []
        labels = obj["metadata"].get("labels")
        keys = []
        for term in list_terms(obj):
            for key, selector in self._by_term.get(term, {}).items():
                if selector.matches(labels):
                    keys.append(key)
        return sorted(keys, key=lambda key: self._entries[key].position)
