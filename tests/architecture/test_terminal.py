"""Commands print only by kvcluster/support/terminal.py, because much of the text comes from objects, files and other servers."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PRINTS = re.compile(
    r"(?<![\w.])print\(|(?<!\w)Console\(|click\.echo|std(out|err)\.write\(|basicConfig|Live\((?!console)"
)


def test_only_one_module_prints():
    found = [
        f"{path.relative_to(ROOT)}:{number}"
        for directory in ("kvcluster/cli", "apiserver/cli")
        for path in sorted((ROOT / directory).rglob("*.py"))
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if PRINTS.search(line) and "handlers=handlers" not in line
    ]
    assert not found, "use kvcluster.support.terminal:\n" + "\n".join(found)
