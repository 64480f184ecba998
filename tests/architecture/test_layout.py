"""Each file of the test suite is in the directory of its subject, and has a short name (CONTRIBUTING.md)."""

from __future__ import annotations

from pathlib import Path

TESTS = Path(__file__).parents[1]
NAMED_AFTER_A_KIND = {"test_storage_class.py"}


def repeats_a_directory(path: Path) -> bool:
    """A file about a whole directory may have just its name, such as torture/test_torture.py."""
    subject = path.stem.removeprefix("test_").removesuffix("_integration")
    return any(subject.startswith(f"{directory}_") for directory in path.relative_to(TESTS).parent.parts)


def test_only_the_configuration_is_at_the_top():
    assert [path.name for path in TESTS.glob("*.py")] == ["conftest.py"]


def test_file_names_do_not_repeat_their_directories():
    assert {path.name for path in TESTS.rglob("test_*.py") if repeats_a_directory(path)} == NAMED_AFTER_A_KIND
