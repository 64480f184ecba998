"""Plan, the settings of a load test: validation, shares of the workers, and encoding as JSON."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kvcluster.bench import Plan, PlanError


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"workload": "putt"}, "workload must be one of put, range"),
        ({"workload": "put", "conns": 0}, "conns must be at least 1, not 0"),
        ({"workload": "put", "clients": -3}, "clients must be at least 1"),
        ({"workload": "put", "rate": -1.0}, "rate must not be negative"),
        ({"workload": "put", "rate": float("nan")}, "rate must be a finite number"),
        ({"workload": "put", "duration_s": float("inf")}, "duration_s must be a finite number"),
        ({"workload": "put", "total": 1, "workers": 2}, "total must be at least the number of workers"),
        ({"workload": "put", "timeout_s": 0.0}, "timeout_s must be above 0"),
        ({"workload": "mixed", "read_ratio": 1.5}, "read_ratio must be from 0 to 1"),
        ({"workload": "put", "val_size": 10**9}, "val_size must be at most"),
        ({"workload": "put", "endpoints": []}, "endpoints must name at least one server"),
        ({"workload": "put", "prefix": ""}, "prefix must not be empty"),
        # A plan with a range_key skips the check for other clients' keys, so it must not be able to write.
        ({"workload": "put", "range_key": "a"}, "range_key needs the workload range, not put"),
        ({"workload": "watch", "range_key": "a"}, "range_key needs the workload range, not watch"),
        ({"workload": "range", "consistency": "x"}, "consistency must be one of l, s"),
        ({"workload": "watch", "watched": "all"}, "watched must be one of prefix, key, overlapping"),
    ],
)
def test_invalid_values_are_errors_that_name_the_field(fields: dict[str, Any], message: str):
    with pytest.raises(PlanError, match=message):
        Plan(**fields)


@given(st.integers(0, 10**7), st.integers(1, 64))
def test_shares_of_the_workers_add_up_and_differ_by_at_most_one(amount: int, workers: int):
    plan = Plan(workload="put", workers=workers)
    portions = [plan.worker_share(amount, index) for index in range(workers)]
    assert sum(portions) == amount and max(portions) - min(portions) <= 1


def test_run_without_total_or_duration_takes_ten_seconds():
    assert Plan(workload="put").limit_s == 10
    assert Plan(workload="put", total=5).limit_s == 0
    assert Plan(workload="put", total=5, duration_s=2).limit_s == 2
