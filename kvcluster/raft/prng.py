"""A small random number generator, whose numbers depend only on `Config.seed`.

SplitMix64 (Steele, Lea, Flood 2014): 64 bits of state, passes BigCrush, and seeds that differ in one bit give unrelated
sequences. Not for secrets. Unlike the standard `random` module it has no global state, and gives the same numbers on every Python
version.
"""

from __future__ import annotations

from typing import Final

_MASK: Final = (1 << 64) - 1


class Prng:
    """A deterministic pseudorandom number generator (SplitMix64). Do not use it for secrets.

    Args:
        seed: The only input. The same seed gives the same sequence.

    Example:

        prng = Prng(seed=1)
        assert 0 <= prng.below(10) < 10
    """

    __slots__ = ("_state",)

    def __init__(self, seed: int) -> None:
        self._state = seed & _MASK

    def next(self) -> int:
        """Returns the next number in [0, 2**64)."""
        self._state = (self._state + 0x9E3779B97F4A7C15) & _MASK
        z = self._state
        z = ((z ^ (z >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
        z = ((z ^ (z >> 27)) * 0x94D049BB133111EB) & _MASK
        return z ^ (z >> 31)

    def below(self, bound: int) -> int:
        """Returns a number in [0, bound). The modulo bias is below bound / 2**64.

        Raises:
            ValueError: The bound is less than 1.
        """
        if bound < 1:
            raise ValueError(f"bound must be positive, not {bound}")
        return self.next() % bound
