"""Long strings from clients are parsed in linear time. In quadratic time or worse, each test would take hours."""

from __future__ import annotations

import pytest

from apiserver.objects.kinds.custom.cel_values import to_cel
from apiserver.objects.kinds.pod_template.environment import field_ref
from apiserver.objects.meta import parse_duration, parse_label_selector, parse_quantity
from apiserver.objects.meta.structural import PathError, Schema, compile_path
from apiserver.objects.meta.values.cron import CronError, parse_schedule

SIZE = 500_000


def test_long_durations():
    assert parse_duration("1" * SIZE) is None
    assert parse_duration("1h" * SIZE + "!") is None
    with pytest.raises(ValueError, match="Invalid duration"):
        to_cel("1" * SIZE, Schema({"type": "string", "format": "duration"}))
    with pytest.raises(CronError):
        parse_schedule("@every " + "1" * SIZE)


def test_long_quantities():
    with pytest.raises(ValueError, match="quantities must match"):
        parse_quantity("1" * SIZE + "!")


def test_long_field_paths():
    assert field_ref({"apiVersion": "v1", "fieldPath": "['" * SIZE}, "f", ())


def test_long_selectors():
    assert str(parse_label_selector("a" + " " * SIZE)) == "a"


def test_long_filters_of_json_paths():
    with pytest.raises(PathError):
        compile_path("[?(@" + " " * 1990)
