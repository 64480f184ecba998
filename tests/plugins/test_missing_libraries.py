"""A test library without a wheel for this version of Python skips its tests, and blocks nothing."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.plugins import missing_libraries
from tools import install_libraries


def test_all_libraries_with_a_wheel_are_installed():
    requirements = install_libraries.list_requirements("integration")
    without_wheel = [line for line in requirements if line.startswith(("grpcio-tools", "playwright"))]
    installed: list[str] = []

    def install(selected: Sequence[str]) -> bool:
        is_possible = not set(selected) & set(without_wheel)
        installed.extend(selected if is_possible else ())
        return is_possible

    assert install_libraries.install_available(requirements, install) == without_wheel and len(without_wheel) == 2
    assert sorted(installed + without_wheel) == sorted(requirements)


@pytest.mark.parametrize(
    ("module", "outcome"),
    [("grpc_tools", "skipped"), ("playwright.sync_api", "skipped"), ("grpc", "failed"), ("kopf", "failed")],
)
def test_only_a_listed_library_skips_a_test(module: str, outcome: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(install_libraries, "MISSING", tmp_path / "missing.txt")
    install_libraries.MISSING.write_text("playwright\ngrpcio-tools\n")
    report = pytest.CollectReport("test_client.py", "failed", f"ModuleNotFoundError: No module named {module!r}", [])
    missing_libraries.skip_if_library_is_missing(report)
    assert report.outcome == outcome


@pytest.mark.parametrize("ci", ["", "1"], ids=["for a user", "in CI"])
def test_a_library_that_cannot_be_installed_blocks_only_ci(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ci: str):
    monkeypatch.setenv("STRICT_INSTALL", ci)
    monkeypatch.setattr(install_libraries, "MISSING", tmp_path / "missing.txt")
    monkeypatch.setattr(install_libraries, "install_wheels", lambda lines: not any("kopf" in line for line in lines))
    if ci:
        with pytest.raises(SystemExit, match="CI must not skip the tests that need kopf"):
            install_libraries.main("test")
    else:
        install_libraries.main("test")
        assert install_libraries.MISSING.read_text() == "kopf\n"
