"""Each test of docs/etcd-incidents.md fails with the bug that the page shows. test_snippets.py runs them without it."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest

from tests.helpers.guides import DOCS
from tests.helpers.processes import RUN_PYTEST
from tests.helpers.waiting import WAIT_S

PAGE = (DOCS / "etcd-incidents.md").read_text()
CODE_AND_BUG = re.compile(r"^```python\n(.*?)^```.*?^```diff\n(.*?)^```", re.M | re.S)
FAILURES = {
    "test_an_expired_token": "invalid auth token",
    "test_a_silent_watch": "assert [b'green'] == [b'blue', b'green']",
    "test_a_slow_member": "ConnectionTimeoutError",
    "test_a_late_write": "assert 'running' == 'done'",
    "test_a_replaced_certificate": "ConnectionFailedError",
    "test_a_lost_lease": "RuntimeError: the lease is lost",
    "test_a_long_defragmentation": "ConnectionFailedError: Service Unavailable",
    "test_a_holder_that_is_cut_off": "assert not True",
    "test_a_learner_that_starts_late": "LearnerNotReadyError",
    "test_a_full_quota": "NoSpaceError",
}
ONE_DEFRAGMENTED_MEMBER = """\
-            member_client.defragment()
+            client.defragment()
"""
"""A second bug for `test_a_full_quota`, which the page describes in words."""


def apply_diff(code: str, diff: str) -> str:
    lines = diff.splitlines(keepends=True)
    before = "".join(line[1:] for line in lines if not line.startswith("+"))
    after = "".join(line[1:] for line in lines if not line.startswith("-"))
    assert code.count(before) == 1
    return code.replace(before, after)


def test_each_test_finds_its_bug(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    for name, (code, diff) in zip(FAILURES, CODE_AND_BUG.findall(PAGE), strict=True):
        (tmp_path / f"{name}.py").write_text(apply_diff(code, diff))
        if name == "test_a_full_quota":
            variant = apply_diff(code, ONE_DEFRAGMENTED_MEMBER).replace(name, "test_one_defragmented_member")
            (tmp_path / "test_one_defragmented_member.py").write_text(variant)
    monkeypatch.setenv("COLUMNS", "300")  # pytest cuts its summary to this width
    run = subprocess.run([*RUN_PYTEST, "--tb=no"], cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S)
    reasons = dict(re.findall(r"^FAILED \S+::(\w+) - (.*)", run.stdout, re.M))
    for name, reason in FAILURES.items():
        assert reason in reasons.get(name, ""), run.stdout + run.stderr
    assert "is not defragmented" in reasons.get("test_one_defragmented_member", ""), run.stdout + run.stderr
