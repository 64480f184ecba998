"""The lesson in docs/teaching.md works as a class types it, and the dashboard shows word for word what it says."""

from __future__ import annotations

import asyncio
import json
import re
import shutil
from pathlib import Path
from typing import Any

import pytest

from apiserver.nodes.runtimes import missing_packages
from tests.docs.test_docs_tutorials import ROOT, run, skip_without_namespaces, snippets
from tests.ports import free_ports
from tests.waiting import WAIT_S

MISSING = [*missing_packages("cri"), *(name for name in ("buildah", "curl") if not shutil.which(name))]
CHROMIUM = shutil.which("chromium")


@pytest.mark.skipif(MISSING != [], reason=f"not installed: {' '.join(MISSING)}")
def test_the_lesson(tmp_path: Path):
    asyncio.run(skip_without_namespaces())
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    (port,) = free_ports(1)
    commands = re.sub(r"(?<=-p )8080|(?<=127.0.0.1:)8080", str(port), snippets("teaching.md", "sh"))
    lesson, end = commands.rstrip().rsplit("\n", 1)
    assert end == "apiserver down"
    try:
        output = run(tmp_path, "bash", "-ec", f"trap 'kill $(jobs -p) || true' EXIT\n{lesson}")
        if CHROMIUM is not None:
            follow(json.loads(run(tmp_path, "apiserver", "status", "--json"))["dashboard_url"])
    finally:
        run(tmp_path, "apiserver", "down")
    assert "hello 1 from container\n" in output
    assert len(re.findall("^hello 1 from hello-", output, re.M)) == 4
    assert len(re.findall("^hello 2 from hello-", output, re.M)) == 1
    assert output.count(" Pending ") == 2, "the paused scheduler has placed pods"


def follow(url: str) -> None:
    """Opens the dashboard after the lesson, replays the changes, and compares it with the text."""
    sync_api = pytest.importorskip("playwright.sync_api")
    with sync_api.sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=CHROMIUM).new_page(reduced_motion="reduce")
        page.set_default_timeout(1000 * WAIT_S)
        page.goto(url)
        happened = page.get_by_role("region", name="what happens").get_by_role("listitem")
        happened.first.wait_for()
        lines = [line.split(maxsplit=1)[1].strip() for line in reversed(happened.all_text_contents())]
        begin = 0
        for section in (ROOT / "docs/teaching.md").read_text().split("\n## ")[1:]:
            places = find_lines(section, lines, begin)
            begin = min(places, default=begin)
            seen = "".join(show(page, place + 1) for place in places) or page.inner_text("body")
            for paragraph in re.findall(r"(?:^|\n\n)([^\n]*\*\*[Tt]he dashboard shows\*\*.*?)\n\n", section, re.S):
                for text in re.findall("`([^`]+)`", paragraph):
                    assert text in seen, section


def find_lines(section: str, lines: list[str], begin: int) -> list[int]:
    """Where the lines are that the section quotes. None is before the first one. "…" stands for the rest of a word."""
    places: list[int] = []
    for quoted in "".join(re.findall(r"^```text\n(.*?)^```", section, re.M | re.S)).splitlines():
        pattern = re.compile(re.escape(quoted).replace("…", r"\S+"))
        found = [place for place in range(begin, len(lines)) if pattern.fullmatch(lines[place])]
        assert found, f"{quoted!r} is not among {lines[begin:]}"
        places.append(found[0])
        begin = places[0]
    return places


def show(page: Any, position: int) -> str:
    """The text of the dashboard after this number of changes."""
    page.get_by_role("slider").fill(str(position))
    page.wait_for_function("n => document.querySelectorAll('.happened li').length === n", arg=position)
    text: str = page.inner_text("body")
    return text
