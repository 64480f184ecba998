"""The outcome that `explore` and the load testers derive from their claims."""

import pytest

from kvcluster.support.claims import Claim, Outcome, derive_outcome

SHOWN = Claim("each watcher gets each event", 1200, "events")
UNCHECKED = SHOWN._replace(checked=0)
PARTLY_CHECKED = SHOWN._replace(gap="one watcher never connected")
VIOLATED = SHOWN._replace(violations=1)


@pytest.mark.parametrize(
    ("claims", "outcome", "exit_code"),
    [
        ([SHOWN], "passed", 0),
        ([], "inconclusive", 3),
        ([SHOWN, UNCHECKED], "inconclusive", 3),
        ([SHOWN, PARTLY_CHECKED], "inconclusive", 3),
        ([SHOWN, UNCHECKED, VIOLATED], "failed", 1),
        ([PARTLY_CHECKED._replace(violations=1)], "failed", 1),
    ],
)
def test_a_result_passes_only_if_each_claim_has_evidence(claims: list[Claim], outcome: str, exit_code: int):
    assert derive_outcome(claims) == outcome
    assert derive_outcome(claims).exit_code == exit_code


def test_a_test_that_could_not_run_does_not_pass():
    assert derive_outcome([SHOWN], has_error=True) is Outcome.ERROR
    assert Outcome.ERROR.exit_code == 2


def test_a_claim_says_what_was_checked():
    assert str(SHOWN) == "passed: each watcher gets each event (events checked: 1,200)"
    assert str(PARTLY_CHECKED).endswith("(events checked: 1,200); one watcher never connected")
