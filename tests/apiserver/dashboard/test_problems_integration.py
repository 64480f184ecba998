"""The dashboard's list of problems."""

from __future__ import annotations

from apiserver.dashboard.problems import MAX_ROWS, summarize_problems
from apiserver.diagnosis.verdicts import Obstacle, Problem, Severity
from tests.helpers.builders import pod


def build_problem(name: str, detail: str, severity: Severity = Severity.PROBLEM) -> Problem:
    obj = pod(name)
    return Problem("Pod", obj, Obstacle("Error", detail, obj, severity, pods=(obj,)))


def test_objects_with_the_same_cause_share_a_row():
    problems = [build_problem(f"job-{number}", "exit code 7") for number in range(100)]
    summary = summarize_problems([*problems, build_problem("other", "exit code 1")])
    assert [(row["detail"], len(row["pods"])) for row in summary["rows"]] == [("exit code 7", 100), ("exit code 1", 1)]
    assert summary["totals"] == {"problem": 101}


def test_problems_precede_warnings_and_unknown_verdicts():
    summary = summarize_problems(build_problem("web", "", severity) for severity in reversed(Severity))
    assert [row["level"] for row in summary["rows"]] == ["problem", "warning", "unknown"]
    assert len({row["id"] for row in summary["rows"]}) == 3


def test_a_long_list_says_how_much_it_omits():
    summary = summarize_problems(build_problem(f"p{number}", f"exit code {number}") for number in range(MAX_ROWS + 5))
    assert (len(summary["rows"]), summary["omitted"]) == (MAX_ROWS, 5)
