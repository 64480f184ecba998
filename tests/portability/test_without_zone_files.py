"""Time zones work on a host without zone files, such as a minimal container."""

from __future__ import annotations

import tomllib
import zoneinfo
from pathlib import Path

import pytest

from apiserver.objects.meta.values.time_zones import find_zone


def test_the_zones_are_a_dependency():
    """The libraries of the tests install them too, so no other test would miss them."""
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text())["project"]
    assert any(requirement.startswith("tzdata") for requirement in project["dependencies"])


def test_every_zone_is_found():
    paths = zoneinfo.TZPATH
    zoneinfo.reset_tzpath([])
    try:
        names = zoneinfo.available_timezones()
        assert "Europe/Berlin" in names
        assert [name for name in names if find_zone(name) is None] == []
    finally:
        zoneinfo.reset_tzpath(paths)
        zoneinfo.ZoneInfo.clear_cache()


@pytest.mark.parametrize("name", ["America.Argentina/Salta", "Europe", "__init__.py", "__init__/UTC"])
def test_other_names_in_the_package_are_no_zones(name: str):
    assert find_zone(name) is None
