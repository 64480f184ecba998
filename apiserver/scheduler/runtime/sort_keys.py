"""Lets the queue compare the sort keys of a third-party plugin, whatever they contain."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Any

from kvcluster.support.concurrency.failed_checks import sync_callback_errors

log = logging.getLogger(__name__)


class SortKeys:
    """Wraps the keys of one plugin, and reports once that two of them could not be compared."""

    def __init__(self, plugin: str) -> None:
        self._plugin = plugin
        self._has_warned = False

    def wrap(self, fields: Iterable[Any]) -> tuple[_SortKey]:
        return (_SortKey(tuple(fields), self._warn),)

    def _warn(self, error: Exception) -> None:
        if not self._has_warned:
            self._has_warned = True
            message = "plugin %s: two results of sort_key cannot be compared, so None comes last: %s: %s"
            log.warning(message, self._plugin, type(error).__name__, error)


class _SortKey:
    """Compares like its tuple. Fields that cannot be compared are ordered by their type."""

    __slots__ = ("_fields", "_on_error")

    def __init__(self, fields: tuple[Any, ...], on_error: Callable[[Exception], None]) -> None:
        self._fields = fields
        self._on_error = on_error

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _SortKey) and self._compare(other) == 0

    def __lt__(self, other: _SortKey) -> bool:
        return self._compare(other) < 0

    __hash__ = None  # type: ignore[assignment]

    def _compare(self, other: _SortKey) -> int:
        """Returns a negative number if this key comes first, a positive one if the other does, and otherwise 0."""
        for own, others in zip(self._fields, other._fields, strict=False):
            try:
                if own is others or own == others:
                    continue
                return -1 if own < others else 1
            except sync_callback_errors() as error:
                self._on_error(error)
                if _rank_type(own) != _rank_type(others):
                    return -1 if _rank_type(own) < _rank_type(others) else 1
        return len(self._fields) - len(other._fields)


def _rank_type(value: object) -> tuple[bool, str]:
    return value is None, "number" if isinstance(value, int | float) else type(value).__name__
