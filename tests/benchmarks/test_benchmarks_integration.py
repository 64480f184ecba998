"""`python -m benchmarks` measures in alternating pairs, and publishes all that it has measured, also the rows that we lose."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from benchmarks.__main__ import main
from benchmarks.case import ROOT, Case, Curve, Figures, Row, Side
from benchmarks.cases import CASES, kubernetes, ordinary
from benchmarks.control_planes import find_binary
from benchmarks.meters import INSTRUCTIONS
from benchmarks.phases import run_phases
from benchmarks.report import build_front_page, build_page
from benchmarks.servers import etcd_tool

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")

PUT = Row("put", "a put", "/s")
needs_valgrind = pytest.mark.skipif(shutil.which("valgrind") is None, reason="needs valgrind")


@pytest.fixture
def checkout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory with the pages for the cases "demo-one" and "demo-two", and with the empty packages of "old"."""
    monkeypatch.setattr("compileall.compile_dir", lambda directory, quiet: True)  # the cases here start no Python
    for directory in ("benchmarks/results", "old/apiserver", "old/kvcluster"):
        (tmp_path / directory).mkdir(parents=True)
    markers = "<!-- {0}: begin -->\n<!-- {0}: end -->\n"
    sections = [markers.format(name) for name in ("speed", "demo-one", "demo-two")]
    (tmp_path / "benchmarks/README.md").write_text("## How fast is `it`?\n".join(sections))
    (tmp_path / "README.md").write_text(markers.format("speed"))
    return tmp_path


def build_case(name: str, values: Mapping[str, list[float]], rows: Sequence[Row] = (PUT,)) -> Case:
    """Returns a case in which each run of "now", "old" or "peer" takes its next value, for all rows."""

    def measure(side: Side) -> Figures:
        if side.packages is None:
            value = values["peer"].pop(0)
        else:
            value = values["now" if side.packages == ROOT else side.packages.name].pop(0)
        return {row.figure: value for row in rows}

    return Case(name, "How fast?", measure, lambda: "etcd 3.6.6", rows, pairs=len(values["now"]))


def test_the_sides_alternate_and_a_ratio_is_the_median_of_the_pairs(checkout: Path, capsys: pytest.CaptureFixture):
    case = build_case("demo-one", {"now": [1, 9, 2], "old": [1, 3, 1], "peer": [4, 1, 5]})

    assert main(["demo", f"--before={checkout / 'old'}"], [case], checkout) == 0

    order = re.findall(r"pair \d of 3: (.+)", capsys.readouterr().out)
    now = order[1]
    assert order == ["old", now, "etcd 3.6.6", "etcd 3.6.6", now, "old", "old", now, "etcd 3.6.6"]
    page = (checkout / "benchmarks/README.md").read_text()
    assert f"kvcluster {now}, beside etcd 3.6.6; *before* is old." in page
    assert "| a put | 2/s | 4/s | **0.40** (0.25, 9.00, 0.40) | 1/s | **2.00** (1.00, 3.00, 2.00) |" in page


def test_a_row_that_the_peer_lacks_has_empty_cells(checkout: Path, capsys: pytest.CaptureFixture):
    def measure(side: Side) -> dict[str, float]:
        return {"a": 1} if side.packages is None else {"a": 1, "b": 2}

    rows = [Row("a", "both", "s"), Row("b", "only ours", "s")]
    main(["all"], [Case("demo-one", "How fast?", measure, lambda: "etcd 3.6.6", rows, pairs=1)], checkout)
    assert "| only ours | 2 s |  |  |" in capsys.readouterr().out


def test_the_summary_has_the_common_rows_and_then_all_losses_and_says_each_result_in_words(checkout: Path):
    rows = [Row("a", "won", "/s"), Row("b", "lost", "MB"), Row("c", "common", "/s", is_common=True)]

    main(["all"], [build_case("demo-one", {"now": [4], "peer": [1]}, rows)], checkout)

    summary = (checkout / "benchmarks/README.md").read_text().partition("<!-- speed: end -->")[0]
    common, losses = summary.split("### Losses")
    assert re.findall(r"^\| \[.+", common, re.MULTILINE) == [
        "| [common](#how-fast-is-it) | etcd 3.6.6 | 4/s | 1/s | has 4 times the throughput |"
    ]
    assert re.findall(r"^\| \[.+", losses, re.MULTILINE) == [
        "| [lost](#how-fast-is-it) | etcd 3.6.6 | 4 MB | 1 MB | needs 4 times as much memory |"
    ]


def test_the_summary_counts_the_rows_beside_our_own_real_nodes_apart(checkout: Path):
    ours = {"far ahead": 200, "ahead": 110, "barely ahead": 109, "equal": 100, "barely behind": 99}

    def measure(side: Side) -> Figures:
        return {**ours, "only ours": 1} if side.packages else dict.fromkeys(ours, 100)

    rows = [Row(name, name, "/s") for name in [*ours, "only ours"]]
    beside_etcd = Case("demo-one", "How fast?", measure, lambda: "etcd 3.6.6", rows, pairs=1)
    beside_nodes = replace(build_case("demo-two", {"now": [1], "peer": [2]}), is_peer_ours=True)

    main(["all"], [beside_etcd, beside_nodes], checkout)

    page = (checkout / "benchmarks/README.md").read_text()
    assert "| another product | 5 | 2 | 1 | 2 | 1 |" in page
    assert "| our own real nodes | 1 | 0 | 0 | 0 | 1 |" in page
    assert "Of all 5 measurements beside another product, kvcluster wins 2, ties 2 and loses 1." in (
        (checkout / "README.md").read_text()
    )


@pytest.mark.parametrize(
    ("unit", "ours", "words"),
    [
        ("/s", 3, "has 25 % less throughput"),
        ("ms", 1, "needs 75 % less time"),
        ("ms", 6, "needs 1.5 times as much time"),
        ("MB", 3, "needs 25 % less memory"),
    ],
)
def test_the_readme_gets_a_headline_whether_we_win_or_lose_it(checkout: Path, unit: str, ours: int, words: str):
    case = build_case("demo-one", {"now": [ours], "peer": [4]}, [Row("a", "shown", unit), Row("b", "other", unit)])

    main(["all"], [replace(case, headlines=["a"])], checkout)

    [line] = re.findall(r"^\| \[.+", (checkout / "README.md").read_text(), re.MULTILINE)
    assert line.startswith("| [shown](benchmarks/README.md#how-fast-is-it) | etcd 3.6.6 |")
    assert line.endswith(f"| {words} |")


def test_the_summary_agrees_with_the_table_if_two_pairs_disagree(checkout: Path):
    case = build_case("demo-one", {"now": [1, 4], "peer": [2, 2]}, [Row("a", "a start", "s")])

    main(["all"], [case], checkout)

    page = (checkout / "benchmarks/README.md").read_text()
    assert "**0.80** (2.00, 0.50)" in page
    assert "| needs 1.25 times as much time |" in page


def test_a_case_that_fails_keeps_its_old_result_and_the_next_case_still_runs(checkout: Path):
    main(["all"], [build_case("demo-one", {"now": [7], "peer": [1]})], checkout)
    failing = build_case("demo-one", {"now": [8], "peer": []})

    assert main(["all"], [failing, build_case("demo-two", {"now": [9], "peer": [1]})], checkout) == 1

    assert re.findall(r"\*\*(.+)\*\*", (checkout / "benchmarks/README.md").read_text()) == ["7.00", "9.00"]


@pytest.mark.parametrize("flag", ["--quick", "--no-write"])
def test_a_trial_writes_nothing(checkout: Path, flag: str):
    assert main(["all", flag], [build_case("demo-one", {"now": [1], "peer": [1]})], checkout) == 0
    assert not list((checkout / "benchmarks/results").iterdir())


@pytest.mark.parametrize(
    "arguments",
    [["demo", "typo"], ["demo", "--pairs=0"], ["demo", "--before=no-such-commit"], ["demo", "--instructions"]],
)
def test_a_wrong_argument_is_reported_before_anything_is_measured(checkout: Path, arguments: list[str]):
    values: dict[str, list[float]] = {"now": [1], "peer": [1]}
    with pytest.raises(SystemExit, match="2"):
        main(arguments, [build_case("demo-one", values)], checkout)
    assert values["now"] == [1]


def test_curves_are_published_as_a_picture(checkout: Path):
    pytest.importorskip("matplotlib")
    curve = Curve("put", "µs", "keys", [10, 100])
    case = Case("demo-one", "Growth?", lambda side: {curve.figure(10): 1, curve.figure(100): 2}, None, curves=[curve])

    main(["all"], [case], checkout)

    assert "![Growth?](results/demo-one.png)" in (checkout / "benchmarks/README.md").read_text()
    assert (checkout / "benchmarks/results/demo-one.png").read_bytes().startswith(b"\x89PNG")


def test_a_real_case_measures_each_row(capsys: pytest.CaptureFixture):
    assert main(["simulate", "--quick"]) == 0
    assert len(re.findall(r"\| [\d.]+ s \|", capsys.readouterr().out)) == 5


SUMS_IN_THREADS = """
import sys, _thread

def work(line):
    print(sum(range(1000, 1000 + int(line))), flush=True)

print("ready", flush=True)
for line in sys.stdin:
    _thread.start_new_thread(work, (line,))
"""


@needs_valgrind
def test_twice_the_work_is_twice_the_instructions(checkout: Path, capsys: pytest.CaptureFixture):
    def measure(side: Side) -> Figures:
        assert side.packages is not None, "the peer is left out"
        command = [*side.meter.launcher, sys.executable, "-S", "-c", SUMS_IN_THREADS]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
            assert process.stdout is not None
            process.stdout.readline()
            work_before = side.meter.read([process.pid])
            for _ in range(2 if side.packages == ROOT else 1):
                print(100_000, file=process.stdin, flush=True)
                process.stdout.readline()
            return {"sum": (side.meter.read([process.pid]) - work_before) * 1e3}

    case = Case("demo-one", "How fast?", measure, lambda: "etcd 3.6.6", metered_rows=[Row("sum", "a sum", "ms")])
    cases = [case, build_case("demo-two", {"now": [], "peer": []})]  # `all` leaves out a case that cannot count

    assert main(["all", "--instructions", f"--before={checkout / 'old'}"], cases, checkout) == 0

    [ratio] = re.findall(r"\| a sum \| [\d.]+ million instructions \| .+ \| \*\*(.+)\*\*", capsys.readouterr().out)
    assert float(ratio) == pytest.approx(0.5, abs=0.015)
    assert not list((checkout / "benchmarks/results").iterdir())


@needs_valgrind
def test_a_process_without_valgrind_is_an_error_and_not_zero_instructions():
    with pytest.raises(RuntimeError, match="cannot be counted"):
        INSTRUCTIONS.read([os.getpid()])


def test_a_count_that_does_not_start_is_an_error_and_not_zero_instructions(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    control = tmp_path / "callgrind_control"
    control.write_text("#!/bin/sh\necho instrumentation is switched off\n")
    control.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(RuntimeError, match="cannot be counted"):
        INSTRUCTIONS.read([os.getpid()])


def test_in_lockstep_both_commits_share_a_core_and_wait_for_each_other(checkout: Path, capsys: pytest.CaptureFixture):
    phases = []
    cores = set()

    def measure(side: Side) -> Figures:
        command = [*side.meter.launcher, sys.executable, "-S", "-c", "import os; print(*os.sched_getaffinity(0))"]
        cores.update(subprocess.check_output(command).split())
        for phase in range(3):
            side.meter.read([])
            phases.append(phase)
        return {"sum": 2 if side.packages == ROOT else 1}

    case = Case("demo-one", "How fast?", measure, lambda: "etcd 3.6.6", metered_rows=[Row("sum", "a sum", "ms")])

    assert main(["all", "--lockstep", f"--before={checkout / 'old'}"], [case], checkout) == 0

    assert phases == [0, 0, 1, 1, 2, 2]
    assert len(cores) == 1
    assert "| a sum | 2 ms | 1 ms | **0.50** |" in capsys.readouterr().out
    assert not list((checkout / "benchmarks/results").iterdir())


def test_in_lockstep_the_failure_of_one_commit_stops_the_other(checkout: Path, capsys: pytest.CaptureFixture):
    def measure(side: Side) -> Figures:
        if side.packages == ROOT:
            raise RuntimeError("the server has crashed")
        return {"sum": side.meter.read([])}

    case = Case("demo-one", "How fast?", measure, None, metered_rows=[Row("sum", "a sum", "ms")])

    assert main(["all", "--lockstep", f"--before={checkout / 'old'}"], [case], checkout) == 1
    assert "the server has crashed" in capsys.readouterr().err


def test_a_missing_valgrind_is_named(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit, match="2"):
        main(["simulate", "--instructions"])
    assert "install the package valgrind" in capsys.readouterr().err


def test_a_table_names_the_build_of_python(checkout: Path):
    main(["all"], [build_case("demo-one", {"now": [1], "peer": [1]})], checkout)

    page = (checkout / "benchmarks/README.md").read_text()
    assert re.search(r"CPython \S+ (of \w|with(out)? profile-guided optimization)", page)


def test_the_page_shows_the_saved_results():
    assert (ROOT / "benchmarks/README.md").read_text() == build_page(CASES, ROOT)


def test_the_readme_shows_five_headline_figures_of_the_saved_results():
    page = (ROOT / "README.md").read_text()
    assert page == build_front_page(CASES, ROOT)
    assert len(re.findall(r"^\| \[.+\]\(benchmarks/README.md#", page, re.MULTILINE)) == 5


def test_each_phase_of_the_go_clients_has_a_row():
    assert re.findall(r'phase\("(.+?)"', ordinary.CLIENT.read_text()) == list(ordinary.PHASES)
    phases = [phase for scenario in kubernetes.SCENARIOS.values() for phase in scenario.phases]
    assert re.findall(r'phase\("(.+?)"', kubernetes.CLIENT.read_text()) == phases


def test_a_client_that_exits_early_gives_no_result():
    client = ["sh", "-c", "read line; echo first 10 0.5; read line"]
    assert run_phases(client, ["first"], [os.getpid()])["first per_s"] == 20
    with pytest.raises(RuntimeError, match="the phase second failed"):
        run_phases(client, ["first", "second"], [os.getpid()])


def test_the_peers_come_from_the_directories_that_the_variables_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    for name in ("kube-apiserver", "etcd", "etcdctl"):
        (tmp_path / name).touch(mode=0o755)
    monkeypatch.setenv("KUBERNETES_BIN", str(tmp_path))
    monkeypatch.setenv("ETCD", str(tmp_path / "etcd"))

    assert find_binary("kube-apiserver") == str(tmp_path / "kube-apiserver")
    assert etcd_tool("etcdctl") == str(tmp_path / "etcdctl")
    with pytest.raises(RuntimeError, match=r"kube-scheduler is missing in .+, which KUBERNETES_BIN names"):
        find_binary("kube-scheduler")
    with pytest.raises(RuntimeError, match="etcdutl must be in the same directory as etcd"):
        etcd_tool("etcdutl")
