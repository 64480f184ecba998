"""What the end of a test, or of a cluster's `with` block, checks: its ledger, forgotten calls and failed callbacks.

kvcluster/testing/unused_faults.py has the pytest hooks that use it, and unittest_case.py beside it the class for unittest.
"""

from __future__ import annotations

import inspect
import os
import warnings
from collections.abc import Awaitable, Callable, Container, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from kvcluster.harness.failures import Failure, is_test_failure
from kvcluster.harness.faults.ledger import CheckedRule, Ledger
from kvcluster.support.concurrency.failed_checks import FailedChecks
from kvcluster.support.concurrency.lifecycle import Lifecycle
from kvcluster.support.concurrency.loop_thread import LoopThread
from kvcluster.support.concurrency.unstarted_calls import UnstartedCalls
from kvcluster.support.concurrency.user_code import find_user_level
from kvcluster.support.errors import SimulationError, UnusedFaultError

MAX_UNUSED_NOTES = 2
"""The rules without an effect that a failed test names. A test that fails early leaves all its rules unused."""


class _UnusedRuleNote(str):
    """A note about a rule without an effect. One error may get such notes from several clusters and blocks."""

    __slots__ = ()


class Checks:
    """The checks of one cluster, which its blocking and its asynchronous class share.

    Args:
        thread: The thread of the cluster, or None if the cluster runs in the caller's event loop.
        ledger: The ledger of the cluster.
        take_warnings: Returns the warnings for a test that has passed, and forgets them. It runs in the cluster's loop.
        describe: Returns the report about the cluster after a failed test. It runs in the cluster's loop too.
        check_after_stop: Raises what the stop has found, such as an operator's crash, if the `with` block has ended normally.
    """

    def __init__(
        self,
        thread: LoopThread | None,
        ledger: Ledger,
        take_warnings: Callable[[], list[Warning]] = list,
        describe: Callable[[Failure], Awaitable[str]] | None = None,
        check_after_stop: Callable[[], None] = lambda: None,
    ) -> None:
        self._describe = describe
        self._check_after_stop = check_after_stop
        self.thread = thread
        self._ledger = ledger
        self._take_warnings = take_warnings
        self._own_unstarted_calls = UnstartedCalls()
        self._own_failed_checks = FailedChecks()
        self.callback_bugs = ledger.callback_bugs

    @property
    def unstarted_calls(self) -> UnstartedCalls:
        return self._own_unstarted_calls if self.thread is None else self.thread.unstarted_calls

    @property
    def failed_checks(self) -> FailedChecks:
        """Without a thread, it has only our own bugs: failed checks go to the exception handler of the caller's loop."""
        return self._own_failed_checks if self.thread is None else self.thread.failed_checks

    @property
    def limits(self) -> list[str]:
        """The limits of the simulation that the cluster has met. It does not wait for the cluster's loop."""
        return list(self._ledger.limits)

    def collect_bugs(self, *, in_callbacks: bool = False) -> None:
        """Lets a bug in one of our tasks in the running loop fail the test. The cluster calls it when it starts.

        `in_callbacks` adds the bugs in the user's controllers and event handlers, which only a Kubernetes cluster runs.

        In an application's own loop, the task may not be the cluster's. Its owner has recovered or failed, which is enough there.
        """
        if self.thread is not None or "PYTEST_CURRENT_TEST" in os.environ:
            self.failed_checks.collect_bugs()
            if in_callbacks:
                self.callback_bugs.collect()

    def begin_test(self) -> None:
        """Ends the effect of `waive`, because the next test begins. It gets no warning about the rules of its setup."""
        self.failed_checks.expect()
        self.callback_bugs.expect()
        self._ledger.expect_failures()
        if self._ledger.may_warn:
            self._run_in_loop(self._ledger.take_warnings)

    def check_faults(self) -> None:
        """Raises UnusedFaultError if a fault has had no effect so far."""
        if self.thread is not None and self.thread.is_running:
            self.thread.run(self._ledger.wait_for_hits)
        self._run_in_loop(self._ledger.check_rules)

    def waive_faults(self) -> None:
        """Makes the present faults optional."""
        self._run_in_loop(self._ledger.waive)

    @contextmanager
    def excusing_new_faults(self) -> Iterator[None]:
        """Makes the faults that a block injects optional if it raises. All other checks remain."""
        earlier = self._ledger.unchecked.copy()
        try:
            yield
        except BaseException as error:
            self._add_unused_rules_to(error, except_for=earlier)
            with suppress(TimeoutError):  # a callback blocks the cluster, which the stop will report
                self._run_in_loop(lambda: self._ledger.waive(except_for=earlier))
            raise

    def check_simulation(self) -> None:
        """Raises SimulationError if the simulation has failed since the last check."""
        self._run_in_loop(self._ledger.check_simulation)

    def add_notes_to(self, error: BaseException) -> None:
        """Adds what may have caused the error of a test, such as the timeout of a wait, as notes to that error."""
        self.failed_checks.add_to(error)
        self.callback_bugs.add_to(error)
        # This does not wait for the cluster's loop, which a callback may block. At worst, a new failure is missed.
        if report := self._ledger.take_failures():
            error.add_note(f"Before this error, {report}")
        self._add_unused_rules_to(error)

    def _add_unused_rules_to(self, error: BaseException, except_for: Container[CheckedRule] = ()) -> None:
        """Names the rules that have had no effect. A misspelled selector would otherwise give only a timeout."""
        if not is_test_failure(error) or isinstance(error, UnusedFaultError) or not self._ledger.list_unused():
            return
        messages: list[str] = []

        def explain() -> None:
            rules = [rule for rule in self._ledger.list_unused() if rule not in except_for]
            messages.extend(self._ledger.explain(rule) for rule in rules[:MAX_UNUSED_NOTES])

        with suppress(TimeoutError):  # a callback blocks the cluster, which the stop will report
            self._run_in_loop(explain)
        for message in messages:
            notes = [note for note in getattr(error, "__notes__", ()) if isinstance(note, _UnusedRuleNote)]
            note = _UnusedRuleNote(f"Until this error, {message}")
            # The timeout of `fault.wait()` has the explanation already.
            if len(notes) < MAX_UNUSED_NOTES and note not in notes and message not in str(error):
                with suppress(AttributeError):  # a frozen dataclass takes no note
                    error.add_note(note)

    def describe_failure(self, failure: Failure) -> str:
        """Returns the report about a blocking cluster after a failed test; "" if it has none."""
        if self._describe is None or self.thread is None:
            return ""
        return self.thread.run(partial(self._describe, failure))

    def issue_warnings(self, test: object = None) -> None:
        """Issues the warnings for a test that has passed. They name the function `test`, or else the user's line."""
        if self._ledger.may_warn and self.thread is not None and self.thread.is_running:
            self.thread.run(self._ledger.wait_for_matches)
        pending: list[Warning] = []
        self._run_in_loop(lambda: pending.extend(self._take_all_warnings()))
        for warning in pending:
            if inspect.isroutine(test) and (code := getattr(inspect.unwrap(test), "__code__", None)):
                warnings.warn_explicit(warning, type(warning), code.co_filename, code.co_firstlineno, test.__module__)
            else:
                warnings.warn(warning, stacklevel=find_user_level())

    def _take_all_warnings(self) -> list[Warning]:
        return [*self._ledger.take_warnings(), *self._take_warnings()]

    def waive(self) -> None:
        """Forgets everything that would be reported, because the test has failed or was skipped."""
        self.unstarted_calls.take_messages()
        self.failed_checks.waive()
        self.callback_bugs.waive()
        self._ledger.waive_failures()
        self.waive_faults()
        self._run_in_loop(self._take_all_warnings)

    def _run_in_loop(self, function: Callable[[], object]) -> None:
        """Calls a function in the cluster's thread, or in this thread if there is none or it has stopped.

        Raises TimeoutError if a callback blocks the cluster's loop.
        """
        if self.thread is not None and self.thread.is_running:
            self.thread.run(function)
        else:
            function()

    @contextmanager
    def ending_block(self, error: object, lifecycle: Lifecycle) -> Iterator[None]:
        """Encloses the stop at the end of a cluster's `with` block.

        The checks become the first steps of the stop. So they share its deadline, and no cancellation comes between them.

        Args:
            error: The exception that leaves the block, or None.
            lifecycle: The lifecycle of the cluster.

        Raises:
            UnusedFaultError: The block has ended normally, but a fault has had no effect.
            SimulationError: The block has ended normally, but the simulation has failed during a test.
            AssertionError: The block has ended normally, but the result of a call was never entered or awaited, a
                check has failed in a callback, or `check_after_stop` has failed.
        """
        if isinstance(error, BaseException):
            # A fault is probably unused only because the block has ended early.
            self.add_notes_to(error)
            self.failed_checks.waive()  # a callback that fails again during the stop must not replace the error
            yield
            return

        was_checked = False

        def check() -> None:
            nonlocal was_checked
            was_checked = True
            try:
                self.failed_checks.check()
                self.unstarted_calls.check()
                if "PYTEST_CURRENT_TEST" in os.environ:  # outside a test, the log has to suffice
                    self.callback_bugs.check()
                    self._ledger.check_simulation()
                self._ledger.check_rules()
            except BaseException:
                self.failed_checks.waive()
                raise

        lifecycle.steps[:0] = [self._ledger.wait_for_hits, check]
        yield
        self._check_after_stop()
        if not was_checked:  # the block itself has stopped the cluster
            check()
        self.failed_checks.check()  # a task may have failed while the stop cancelled it
        # The pytest plugin handles the clusters of fixtures, whose blocks end in the teardown.
        if os.environ.get("PYTEST_CURRENT_TEST", "").endswith("(call)"):
            self.issue_warnings()


def judge_test(used: Sequence[Checks], owned: Sequence[Checks], test: object) -> str:
    """Returns why a test fails although its body has passed. If it does not, issues its warnings and returns "".

    Args:
        used: The checks of all clusters of the test.
        owned: Those of the clusters whose faults end with the test.
        test: The test's function, which the warnings name; None if it has none, like a doctest.

    Raises:
        AssertionError: A check has failed in a callback, or a callback has a bug.
    """
    for checks in used:
        checks.failed_checks.check()
        checks.callback_bugs.check()

    messages = []
    for checks in used:
        messages += checks.unstarted_calls.take_messages()
        try:
            checks.check_simulation()
        except SimulationError as error:
            messages.append(str(error))
    for checks in owned:
        try:
            checks.check_faults()
        except UnusedFaultError as error:
            messages.append(str(error))

    if not messages:
        for checks in used:
            checks.issue_warnings(test)
    return "\n".join(messages)


def find_checks(value: object) -> Checks | None:
    """Returns the checks of a cluster or of its operator, or None for any other value. It runs no code of that value."""
    # Each test asks this about each of its fixtures, for which `inspect.getattr_static` is too slow.
    for cls in type(value).__mro__:
        if "_checks" in vars(cls):  # it may be a property; ours is an attribute of the instance
            return None
    try:
        checks = object.__getattribute__(value, "_checks")
    except AttributeError:
        return None
    return checks if isinstance(checks, Checks) else None
