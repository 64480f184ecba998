"""Checks that code and documents use the standard terms of etcd and Kubernetes. `make lint` runs it.

    python tools/check_vocabulary.py [PATH ...]

It reads identifiers, strings, comments and file names alike, and exits with 1 if it finds a replaced word.
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[1]
SUFFIXES = (".py", ".md", ".js", ".mjs", ".html", ".css", ".toml", ".yml", ".yaml", ".proto", "Makefile")
EXCLUDED_PATHS = ("findings/", "kvcluster/pb/", "apiserver/dashboard/static/lib/", "tools/check_vocabulary.py")
"""Files about other software, generated and vendored files, and this list."""

CEL_CALLERS = (
    "apiserver/objects/kinds/admissionregistration/",
    "apiserver/objects/kinds/custom/expressions.py",
    "apiserver/objects/kinds/custom/validation_rule.py",
    "apiserver/objects/meta/causes.py",
    "apiserver/objects/placement/device_expressions.py",
    "tests/apiserver/objects/kinds/admissionregistration/test_policy_expressions.py",
)
"""Modules that use a compiled CEL expression, which CEL calls a program."""
OPENAPI_MODULES = (
    "apiserver/objects/kinds/apiextensions/custom_resource_definition.py",
    "tests/apiserver/differential/schemas.py",
    "apiserver/objects/kinds/documents/",
    "apiserver/objects/meta/structural/rules.py",
    "apiserver/objects/protobuf/gnostic.py",
    "tests/apiserver/objects/kinds/documents/",
)
"""Modules that use the keyword `definitions` of OpenAPI and JSON Schema."""


class Term(NamedTuple):
    """A replaced word.

    Attributes:
        pattern: A regex over lower-case words.
        instead: The standard terms.
        allowed_in: The path prefixes where the word is the standard term.
    """

    pattern: str
    instead: str
    allowed_in: tuple[str, ...] = ()


OPENAPI_FILES = (
    "apiserver/server/aggregation/documents.py",
    "tests/apiserver/server/aggregation/",
    "tests/apiserver/server/assembly/test_server_aggregation.py",
    "tests/apiserver/server/http/test_http_documents.py",
)
"""Files that use the field `definitions` of OpenAPI v2."""

TERMS = (
    Term(r"(sub)?folders?", "directory"),
    Term(r"refus(e[sd]?|ing|als?)", "reject, deny"),
    Term(
        r"(un)?answer(s|ed|ing)?",
        "response, respond, result",
        (
            "apiserver/nodes/proxy/",
            "tests/apiserver/nodes/proxy/",
        ),
    ),
    Term(
        r"programs?",
        "process, client, operator, binary, workload",
        (
            "apiserver/objects/meta/cel/",
            *CEL_CALLERS,
        ),
    ),
    Term(
        r"definitions?",
        "CRD",
        (*OPENAPI_MODULES, "tools/", "examples/third_party/ansible.yaml", *OPENAPI_FILES),
    ),
    Term(r"majorit(y|ies)", "quorum", ("kvcluster/raft/quorum.py",)),
    Term(r"this machine", "the host, localhost"),
    Term(r"processors?", "CPU, core"),
    Term(r"journals?", "request log, WAL", ("kvcluster/process/file_locks.py",)),
    Term(r"mend(s|ed|ing)?", "fix, recover, heal"),
    Term(r"trials?", "check"),
    Term(r"somebody", "a client, a user"),
    Term(r"house|floors", "architecture, layers"),
    Term(r"web page", "dashboard"),
    Term(r"steerable", "virtual (clock)"),
)
EXCEPTIONS = re.compile(
    r"connections? (is |are |was |were )?refused|refus\w+ (\w+ )?connections?|refused stream|definition changed|"
    r"column definitions|systemd.journal|hides previous definition|custom resource definitions?"
    r"|(column|configuration|port|hides previous) definitions?"
)
"""Phrases in which a replaced word is the standard one."""

_ANY_TERM = re.compile("|".join(term.pattern.replace(" ", ".?") for term in TERMS))
_WORD = re.compile(r"[A-Z]+(?![a-z])|[A-Z]?[a-z]+")


def find_terms(path: str, line: str) -> Iterator[str]:
    """Yields a message for each replaced word in a line. Identifiers are split into their words."""
    if not _ANY_TERM.search(line.lower()):
        return
    words = EXCEPTIONS.sub("", " ".join(_WORD.findall(line)).lower())
    for term in TERMS:
        if not path.startswith(term.allowed_in) and (found := re.search(rf"\b({term.pattern})\b", words)):
            yield f'"{found[0]}": write {term.instead}'


def main(paths: list[str]) -> int:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "--", *paths]
    listed = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()
    problems = []
    for path in listed:
        if path.endswith(SUFFIXES) and not path.startswith(EXCLUDED_PATHS) and (ROOT / path).exists():
            for number, line in enumerate([path, *(ROOT / path).read_text().splitlines()]):
                problems += (f"{path}:{number}: {message}: {line.strip()}" for message in find_terms(path, line))
    print(*problems or ["The vocabulary is standard."], sep="\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
