"""The files, directories and modules that documents and module docstrings name exist."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
WORD = re.compile(r"(?<![\w/.:~$}>*…@+-])\w[\w.-]*(?:/[\w.-]*\w)*/?(?![\w.-]*[*{<…])")
"""A word or a relative path, but no part of a URL, an absolute path or a pattern."""
MODULE = re.compile(r"python -m ((?:apiserver|kvcluster|tests|benchmarks|tools)(?:\.\w+)+)")
MODULE_DOCSTRING = re.compile(r'(?:#.*\n)*r?"""((?s:.*?))"""')
UPSTREAM = re.compile(r"\b[Uu]pstream: .*?(?:\n\n|\Z)", re.S)
"""The paragraph of a docstring that names the corresponding source files of etcd or Kubernetes."""
DIRECTORIES = re.compile(r"(\w+)/"), re.compile(r"(?:apiserver|kvcluster)/(\w+)/")
"""A path counts as ours if it begins with one of these directories: a top-level one, or a package of the product."""
SUFFIXES = (".py", ".md", ".js", ".mjs", ".jsonl", ".toml", ".sh")
"""Names with these suffixes are checked even without a directory. Most other names, such as web.yaml, are the reader's."""
NOT_OURS = {
    "Node.js", "test_site.py", "migrate.py", "nodes/SUBRESOURCE", "nodes/metrics", "nodes/node-0/fail",
    "doc/langdef.md", "mvcc/key_index.go", "requests.jsonl", "nodes/proxy", "tests/e2e",
    "bench/0000000042", "bench/config/3004", "bench/services/042/0342",
}  # fmt: skip
"""Words that only look like our paths: the reader's files, placeholders, units, API paths, keys and files of other projects."""


class Repository:
    """The tracked files. A document may leave out the beginning of a path, and the suffix of a module."""

    def __init__(self, files: list[str]) -> None:
        self.files = files
        self._directories = {match[1] for file in files for pattern in DIRECTORIES if (match := pattern.match(file))}
        self._names: set[str] = set()
        for file in files:
            parts = file.split("/")
            for start in range(len(parts)):
                self._names.update("/".join(parts[start:end]) for end in range(start + 1, len(parts) + 1))
                self._names.add("/".join(parts[start:]).removesuffix(".py"))

    def find_missing(self, text: str) -> list[str]:
        """Returns the paths in a text that look like ours, but do not exist."""
        words = (word.rstrip(".") for word in WORD.findall(text))
        paths = [word.rstrip("/") for word in words if word.endswith(SUFFIXES) or self._is_in_our_directory(word)]
        paths += [module.replace(".", "/") for module in MODULE.findall(text)]
        return [path for path in paths if path not in self._names]

    def _is_in_our_directory(self, word: str) -> bool:
        first, slash, _ = word.partition("/")
        return bool(slash) and first in self._directories


@pytest.fixture(scope="module")
def repository() -> Repository:
    return Repository(subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines())


def read_documents(files: list[str]) -> Iterator[tuple[str, str]]:
    """Yields the name and the text of each document and each module docstring."""
    for file in files:
        if file.endswith(".md"):
            yield file, (ROOT / file).read_text()
        elif file.endswith(".py") and (docstring := MODULE_DOCSTRING.match((ROOT / file).read_text())):
            yield file, UPSTREAM.sub("", docstring[1])


def test_documents_name_only_paths_that_exist(repository: Repository):
    missing = {
        (file, path) for file, text in read_documents(repository.files) for path in repository.find_missing(text)
    }
    assert [f"{file}: {path}" for file, path in sorted(missing) if path not in NOT_OURS] == []
    assert NOT_OURS - {path for _, path in missing} == set(), "no document names these any more"


def test_the_compatibility_page_names_only_tests_that_exist():
    named = set(re.findall(r"`(test_\w+)`", (ROOT / "docs/compatibility.md").read_text()))
    definitions = subprocess.check_output(["git", "grep", "-h", "def test_", "--", "tests"], cwd=ROOT, text=True)
    assert named
    assert named - set(re.findall(r"def (test_\w+)", definitions)) == set()


@pytest.mark.parametrize(
    ("text", "missing"),
    [
        ("`driver.py`, server/driver, `kvcluster/server/`, and python -m kvcluster.server.driver.", []),
        ("https://example.com/tests/x.py, /etc/x.py, tests/*.py, web.yaml, and/or", []),
        ("Copy `node_name.py`.", ["node_name.py"]),
        ("See kvcluster/sim/ and server/loop.", ["kvcluster/sim", "server/loop"]),
        ("python -m kvcluster.sim --seeds 1", ["kvcluster/sim"]),
    ],
)
def test_missing_paths_are_found(text: str, missing: list[str]):
    assert Repository(["kvcluster/server/driver.py", "tests/helpers/ports.py"]).find_missing(text) == missing
