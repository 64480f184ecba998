"""The test of `apiserver try` in `make test`: the command prints what docs/try.md shows."""

from __future__ import annotations

import re
from pathlib import Path

from tests.apiserver.cli.processes import start
from tests.apiserver.manifest_check.test_command_integration import PAGE, snippets


async def test_the_documented_example(tmp_path: Path):
    (tmp_path / "deploy").mkdir()
    for name, text in zip(re.findall(r"`(deploy/\w+\.yaml)`", PAGE), snippets("yaml"), strict=False):
        (tmp_path / name).write_text(text)
    process = await start(tmp_path, "try", "deploy", "--summary", "summary.md")
    out, error = await process.communicate()
    assert (process.returncode, error) == (1, b"")
    assert re.sub(r"cart-\w+-\w+", "cart-9d58fb599-lvn8k", out.decode()) == snippets("text")[0]
    summary = (tmp_path / "summary.md").read_text()
    assert "| rejected | ` deployment/web ` | ` deploy/shop.yaml:1 ` | ` deployments.apps" in summary
