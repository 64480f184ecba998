"""The limit on what defaults add to an object. Those of a CRD's schema and those of a LimitRange share it."""

from __future__ import annotations

from apiserver.errors import too_large
from apiserver.objects.meta.codec import MAX_BODY_BYTES


class DefaultsBudget:
    """Limits how much defaults add to one object.

    A default is copied into every item of a list, so a small request could otherwise expand to gigabytes.

    Args:
        max_bytes: The limit, in bytes of JSON. The default is the limit of a request, and twice that of the store.
    """

    __slots__ = ("_left_bytes", "_max_bytes")

    def __init__(self, max_bytes: int = MAX_BODY_BYTES) -> None:
        self._left_bytes = self._max_bytes = max_bytes

    def spend(self, size_bytes: int) -> None:
        """Charges a value before it is added. Raises RequestEntityTooLarge if the budget is exceeded."""
        self._left_bytes -= size_bytes
        if self._left_bytes < 0:
            raise too_large(f"Request entity too large: defaults add more than {self._max_bytes} bytes")
