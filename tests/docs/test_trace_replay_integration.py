"""examples/trace_replay prints the tables of docs/scheduler-policies.md."""

from __future__ import annotations

import importlib
from pathlib import Path
from types import ModuleType

import pytest

from apiserver.scheduler import ProfileConfig, SchedulerConfig

ROOT = Path(__file__).resolve().parents[2]
EXAMPLE = ROOT / "examples/trace_replay"
PAGE = (ROOT / "docs/scheduler-policies.md").read_text()


@pytest.fixture
def compare(monkeypatch: pytest.MonkeyPatch) -> ModuleType:
    monkeypatch.syspath_prepend(EXAMPLE)
    return importlib.import_module("compare")


def test_the_small_trace_gives_the_table_of_the_page_and_a_plot(
    compare: ModuleType, capsys: pytest.CaptureFixture[str], tmp_path: Path
):
    compare.main([str(EXAMPLE / "small.csv"), "--nodes", "2", "--plot", str(tmp_path / "plot.png")])
    assert (tmp_path / "plot.png").read_bytes().startswith(b"\x89PNG")
    assert f"```\n{capsys.readouterr().out}```" in PAGE
    assert f"```csv\n{(EXAMPLE / 'small.csv').read_text()}```" in PAGE


@pytest.mark.slow(of="test_the_small_trace_gives_the_table_of_the_page_and_a_plot")
@pytest.mark.timeout(600)
def test_the_generated_trace_gives_the_table_of_the_page_and_a_plot(
    compare: ModuleType, capsys: pytest.CaptureFixture[str], tmp_path: Path
):
    compare.main(["--plot", str(tmp_path / "plot.png")])
    assert f"```\n{capsys.readouterr().out}```" in PAGE
    assert (tmp_path / "plot.png").read_bytes().startswith(b"\x89PNG")


def test_a_trace_may_have_timestamps_and_other_columns(compare: ModuleType, tmp_path: Path):
    (tmp_path / "t.csv").write_text("user, gpus, submit_s, duration_s\na, 2, 1700000060.2, 5\nb, 1, 1700000000, 9\n")
    assert compare.read_trace(tmp_path / "t.csv") == [(60, 5, 2), (0, 9, 1)]


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "t.csv: there is no job"),
        ("submit,duration,gpus\n0,5,1", "t.csv:2: expected numbers in submit_s, duration_s, gpus"),
        ("submit_s,duration_s,gpus\n0,5,1\n0,5", "t.csv:3: expected numbers"),
        ("submit_s,duration_s,gpus\n0,5,16", "t.csv:2: a job needs 1 to 8 GPUs"),
    ],
)
def test_an_invalid_trace_is_rejected(
    compare: ModuleType, capsys: pytest.CaptureFixture[str], tmp_path: Path, content: str, message: str
):
    (tmp_path / "t.csv").write_text(content)
    with pytest.raises(SystemExit):
        compare.main([str(tmp_path / "t.csv")])
    assert message in capsys.readouterr().err


def test_a_job_that_never_runs_is_an_error(compare: ModuleType):
    other_scheduler = SchedulerConfig(profiles=(ProfileConfig(name="other"),))
    with pytest.raises(RuntimeError, match="some jobs never ran"):
        compare.replay(compare.generate_trace(seed=1, jobs=1, hours=0), other_scheduler, nodes=1)
