"""Skips the tests that need a library which tools/install_libraries.py could not install.

Only the libraries that it has listed count, so any other failed import still fails the test.
"""

from __future__ import annotations

import re
from collections.abc import Generator

import pytest

from tools import install_libraries

MODULES = {
    "etcd-sdk-python": "pyetcd",
    "grpcio-tools": "grpc_tools",
    "pykube-ng": "pykube",
}
"""The modules that are not named after their library."""


def read_missing() -> list[str]:
    return install_libraries.MISSING.read_text().split() if install_libraries.MISSING.exists() else []


def skip_if_library_is_missing(report: pytest.CollectReport | pytest.TestReport) -> None:
    """The text of the failure is searched, because the import may have failed in a process that the test started."""
    for library in read_missing() if report.failed else ():
        module = MODULES.get(library, library.replace("-", "_"))
        if re.search(rf"No module named \\?'?{module}\b", report.longreprtext + report.capstderr):
            report.outcome = "skipped"
            report.longrepr = (report.fspath, 0, f"Skipped: {library} could not be installed")


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    skip_if_library_is_missing(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    skip_if_library_is_missing(report)
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    if missing := read_missing():
        terminalreporter.write_line(
            f"These libraries could not be installed; their tests are skipped: {', '.join(missing)}"
        )
