"""The source of all random choices of a scenario.

Hypothesis draws a palette of strings, numbers and formatted values. The palette seeds the choices that arrange them into schemas,
rules and objects, so a scenario depends only on its Hypothesis example. A scenario uses few values many times, which makes
duplicates, equal operands and unchanged fields likely.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from datetime import UTC, timedelta, timezone
from random import Random
from typing import Any

import hypothesis
from hypothesis import HealthCheck, Phase
from hypothesis import strategies as st

Palette = dict[str, list[Any]]

_ZONES = st.sampled_from([UTC, timezone(timedelta(hours=2)), timezone(-timedelta(hours=9, minutes=30)), None])
_DRAWN = {
    "string": st.text(st.characters(exclude_categories=["Cs", "Cn"], max_codepoint=0x24F), max_size=6),
    "integer": st.integers(-(2**63), 2**63 - 1),
    "number": st.floats(allow_nan=False, allow_infinity=False),
    "date-time": st.datetimes(timezones=_ZONES).map(lambda time: time.isoformat()),
    "date": st.dates().map(str),
    "duration": st.tuples(st.integers(-9, 999), st.sampled_from(["ns", "ms", "s", "m", "h", "d"])).map("%d%s".__mod__),
    "byte": st.binary(max_size=5).map(lambda data: base64.b64encode(data).decode()),
    "ipv4": st.ip_addresses(v=4).map(str),
    "ipv6": st.ip_addresses(v=6).map(str),
    "uuid": st.uuids().map(str),
}
palettes = st.fixed_dictionaries({kind: st.lists(each, min_size=2, max_size=3) for kind, each in _DRAWN.items()})

_UUIDS = [f"123e4567-e89b-{version}2d3-a456-426614174000" for version in "345"]
FORMATS = {
    "date-time": ["2024-02-29T12:30:00Z", "2024-03-01T00:00:00.123456789+02:00", "1969-12-31T23:59:59.5-08:00"],
    "datetime": ["2024-02-29T12:30:00Z"],
    "date": ["2024-02-29", "1970-01-01"],
    "duration": ["1h30m", "90m", "1.5s", "0", "-2ms", "3 days", "PT1H30M", "1w"],
    "byte": ["YQ==", "YWJj", "/+8=", "w6Q="],
    "ipv4": ["10.0.0.1", "192.168.1.255", "127.0.0.1"],
    "ipv6": ["::1", "2001:db8::1", "::ffff:10.0.0.1", "fe80::1"],
    "cidr": ["10.0.0.0/8", "192.168.1.7/24", "2001:db8::/32", "0.0.0.0/0"],
    "mac": ["00:1a:2b:3c:4d:5e", "00-1A-2B-3C-4D-5E", "001a.2b3c.4d5e"],
    "hostname": ["example.com", "a", "a-b.example.org", "bücher.example"],
    "uri": ["https://example.com/a%20b?k=v&k=w#top", "/path", "http://user:pw@[::1]:80/", "mailto:a@example.com"],
    "email": ["a@example.com", "A B <a.b@example.com>", '"a b"@example.com', "a@b (c)"],
    "uuid": [_UUIDS[0], _UUIDS[1].replace("-", "").upper()],
    "uuid3": [_UUIDS[0]],
    "uuid4": [_UUIDS[1]],
    "uuid5": [_UUIDS[2]],
    "bsonobjectid": ["507f1f77bcf86cd799439011"],
    "isbn": ["0321751043", "978-0321751041"],
    "isbn10": ["0321751043", "0-8044-2957-X"],
    "isbn13": ["978-0321751041"],
    "creditcard": ["4111111111111111", "5500 0000 0000 0004"],
    "ssn": ["123-45-6789", "123 45 6789"],
    "hexcolor": ["#fff", "A0B1C2"],
    "rgbcolor": ["rgb(0,128,255)", "rgb( 1, 2, 3 )"],
    "password": ["a"],
    "unknown": ["a"],
}
"""Valid examples of each string format."""
_COMMON = {
    **FORMATS,
    "string": ["", "a", "b", "ab", "abc", "A b", "a,b,c", "1", "50%", "true", " a ", "ä€", "😀", "a\nb"],
    "integer": [0, 1, 1, 2, 3, 4, 5, 10, -1, -3, 100],
    "number": [0, 1, 2, 0.1, 0.3, 0.5, 1.0, 1.5, 2.5, -1.5, 10, 1e3],
    "quantity": ["1", "0", "100m", "1.5Gi", "1Ki", "1024", "1k", "-2M", "1e3", "0.1", "5n", "8Ei", "1.0"],
    "semver": ["1.2.3", "1.10.0", "0.0.1-alpha.1", "0.0.1-alpha.b", "1.2.3+build", "v1.2", "01.2.3"],
}
_EXTREME = {
    "integer": [2**31 - 1, 2**31, -(2**31) - 1, 2**53 + 1, 2**63 - 1, -(2**63)],
    "number": [1e-7, 1e15, 1e19, 1e21, 2.0**53, 2**53 + 1, -0.0, 123456789.125],
}
_TYPOS = "0019aAfgzTZ .:-+/=_@%,"


class Choices(Random):
    """A random generator that also picks values from a palette. With a plain seed, it picks only the fixed values."""

    def __init__(self, seed: Palette | str | int) -> None:
        super().__init__(repr(sorted(seed.items())) if isinstance(seed, dict) else seed)
        self._palette = seed if isinstance(seed, dict) else {}

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def weighted[T](self, weights: dict[T, float]) -> T:
        return self.choices(list(weights), list(weights.values()))[0]

    def some[T](self, items: Sequence[T], least: int, most: int) -> list[T]:
        """Returns `least` to `most` different items, as far as there are enough."""
        return self.sample(items, min(len(items), self.randint(least, most)))

    def scalar(self, kind: str) -> Any:
        """Returns a value of a JSON type or a string format: usually a common one, sometimes a drawn or extreme one."""
        if kind in self._palette and self.chance(0.12):
            return self.choice(self._palette[kind])
        return self.choice(_EXTREME[kind] if kind in _EXTREME and self.chance(0.05) else _COMMON[kind])

    def typo(self, text: str) -> str:
        """Inserts, replaces or deletes a character, or truncates the string."""
        at = self.randint(0, len(text))
        inserted = self.choice(_TYPOS)
        return text[:at] + self.choice([inserted + text[at:], inserted + text[at + 1 :], text[at + 1 :], ""])


def draw_palettes(seed: int, count: int) -> list[Palette]:
    """Returns Hypothesis' examples for a seed."""
    drawn: list[Palette] = []

    @hypothesis.seed(seed)
    @hypothesis.settings(
        max_examples=count + 1,
        phases=[Phase.generate],
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
    )
    @hypothesis.given(palettes)
    def collect(palette: Palette) -> None:
        drawn.append(palette)

    collect()
    return drawn[1:]  # the first example is the same for every seed
