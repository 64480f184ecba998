"""The JavaScript example, the snippets of docs/test-api.md and the commands of the tutorials work."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from apiserver.real_nodes.runtimes.node_network import open_node
from tests.helpers.guides import read_section
from tests.helpers.processes import WITHOUT_UNUSED_PLUGINS, find_binary, require_node, run_etcd
from tests.helpers.waiting import WAIT_S

ROOT = Path(__file__).resolve().parents[2]


def run(directory: Path, *command: str, timeout_s: float = WAIT_S) -> str:
    """Runs a command and returns its output. Skips the test if the command is not installed."""
    search_path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
    if shutil.which(command[0], path=search_path) is None:
        pytest.skip(f"{command[0]} is not installed")
    environment = {
        "PATH": search_path,
        "HOME": str(directory),
        "XDG_STATE_HOME": str(directory),
        "PYTHONPATH": str(ROOT),
        "PYTEST_ADDOPTS": " ".join(WITHOUT_UNUSED_PLUGINS),
        **{name: os.environ[name] for name in ("GOGC", "GOMEMLIMIT")},  # see tests/conftest.py
    }
    done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, timeout=timeout_s)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


FIRST_POD = "".join(re.findall(r"^```sh\n(.*?)^```", read_section("nodes.md", "Run your first pod"), re.M | re.S))


def snippets(page: str, language: str) -> str:
    """All snippets of a page in one language."""
    text = (ROOT / "docs" / page).read_text()
    return "".join(re.findall(rf"^```{language}\n(.*?)^```", text, re.M | re.S))


async def skip_without_namespaces() -> None:
    """Skips a test of real nodes if the host does not allow what they need."""
    node = await open_node()
    await node.close()
    if node.limitations:
        pytest.skip(node.limitations)


def test_the_javascript_example(tmp_path: Path):
    run(tmp_path, require_node(), "--test", str(ROOT / "examples/javascript/cluster.test.mjs"))


def test_the_test_api_from_javascript(tmp_path: Path):
    run(tmp_path, require_node(), "--input-type=module", "--eval", snippets("test-api.md", "javascript"))


@pytest.mark.skipif(not (shutil.which("jq") and shutil.which("curl")), reason="jq or curl is not installed")
def test_the_test_api_from_a_shell(tmp_path: Path):
    run(tmp_path, "sh", "-ec", f"trap 'apiserver down' EXIT\n{snippets('test-api.md', 'sh')}trap - EXIT")


@pytest.mark.skipif(not find_binary("kubectl"), reason="kubectl is not installed")
def test_the_page_about_kind(tmp_path: Path):
    commands = f"trap 'kind delete clusters --all' EXIT\n{snippets('kind.md', 'sh')}trap - EXIT"
    assert re.search(r"^demo-control-plane +Ready +control-plane", run(tmp_path, "sh", "-ec", commands), re.M)


@pytest.mark.skipif(not (find_binary("kubectl") and shutil.which("curl")), reason="kubectl or curl is not installed")
async def test_the_tutorial_about_nodes(tmp_path: Path):
    await skip_without_namespaces()
    output = run(tmp_path, "sh", "-ec", f"trap 'apiserver down' EXIT\n{FIRST_POD}trap - EXIT")
    assert "<title>Directory listing for /</title>" in output
    assert '"GET / HTTP/1.1" 200' in output


@pytest.mark.skipif(not find_binary("kubectl"), reason="kubectl is not installed")
def test_the_commands_about_devices_print_what_the_page_shows(tmp_path: Path):
    """Except for times, the port and XDG_STATE_HOME."""
    shown = snippets("gpus.md", "console")
    (manifest,) = re.findall(r'^TRAINING = """\n(.*?)^"""', snippets("gpus.md", "python"), re.M | re.S)
    (tmp_path / "training.yaml").write_text(manifest)
    commands = "".join(f"echo {shlex.quote(f'$ {line}')}\n{line}\n" for line in re.findall(r"^\$ (.*)", shown, re.M))
    begin = "export KUBECONFIG=$PWD/kubeconfig; trap 'apiserver down' EXIT"
    printed = run(tmp_path, "sh", "-ec", f"{begin}\n{commands}trap - EXIT")
    printed = re.sub(r"127\.0\.0\.1:\d+", "127.0.0.1:6443", printed).replace(str(tmp_path), "/home/ada/.local/state")
    lines, expected = (re.sub(r"\b[0-9]+s\b|[─ ]+", " ", text).splitlines() for text in (printed, shown))
    assert [line.strip() for line in lines] == [line.strip() for line in expected]


@pytest.mark.skipif(not find_binary("kubectl"), reason="kubectl is not installed")
async def test_the_tutorial_about_device_drivers(tmp_path: Path):
    await skip_without_namespaces()
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    output = run(tmp_path, "sh", "-ec", f"trap 'apiserver down' EXIT\n{snippets('gpus.md', 'sh')}trap - EXIT")
    assert "\nGPU_0=ready\n" in output


def test_the_tutorial_about_the_store(tmp_path: Path):
    commands = re.sub(r"kvcluster up(?!.*--base-port)", "kvcluster up --base-port 0", snippets("store.md", "sh"))
    output = run(tmp_path, "sh", "-ec", f"trap 'kvcluster down' EXIT\n{commands}trap - EXIT")
    during_election, cut_off, healed, rebooted = re.findall(r"^greeting\n(.*)\n", output, re.M)
    assert during_election == "hello"
    assert cut_off == "hello after the failover"
    assert healed == rebooted == "hello from the quorum"
    assert re.search(r"^saved shop.db from .*/shop-state; .*\nrevision 2, 1 keys", output, re.M)
    shown, printed = (re.sub(r"[0-9.]+", "0", text).splitlines() for text in (snippets("store.md", "text"), output))
    assert shown and {*shown} <= {*printed}, "the timeline differs in more than its numbers"
    times = re.findall(r"^m\d (\d{4}-\S+ \S+) ", output, re.M)
    assert times == sorted(times), "the logs are not merged by time"
    assert all(f" became {role} at term " in output for role in ("pre-candidate", "candidate", "leader", "follower"))


def test_the_commands_that_operate_the_store(tmp_path: Path):
    commands = snippets("store-operations.md", "sh").replace("kvcluster up", "kvcluster up --base-port 0")
    output = run(tmp_path, "sh", "-ec", f"trap 'kvcluster down' EXIT\n{commands}")
    for message in ("promoted m3", "removed m0", "compacted revision 1", "Authentication Enabled\nOK\n"):
        assert message in output


# Later flags override earlier ones. A sweep of one step does not finish (exit code 3), or does not sustain that step (1).
SHORTEN_LOAD_TESTS = """
kvcluster() {
    case "$1 $2" in
        "bench sweep") command kvcluster "$@" --streams 2 --start 20 --max-steps 1 --duration 0.2 --warm-up 0 ||
            [ $? = 1 -o $? = 3 ] ;;
        "bench watch") command kvcluster "$@" --put-total 5 --warm-up 0 ;;
        *) command kvcluster "$@" ;;
    esac
}
"""


def test_the_tutorial_about_load_tests(tmp_path: Path):
    commands = snippets("bench.md", "sh").replace("kvcluster up", "kvcluster up --base-port 0")
    commands = re.sub(r" --(streams 100|start 25|put-total 2000)\b", "", commands)  # SHORTEN_LOAD_TESTS sets these
    with run_etcd(tmp_path / "etcd") as url:
        commands = commands.replace("http://127.0.0.1:12379", url)
        output = run(tmp_path, "sh", "-ec", f"{SHORTEN_LOAD_TESTS}trap 'kvcluster down' EXIT\n{commands}trap - EXIT")
    assert "2,500 of 2,500 events delivered" in output and "Deleted 5 keys." in output
    assert len(re.findall(r"^Highest sustainable load with p99_ms < 100 \(watch: 20 watchers", output, re.M)) == 2
    curves = json.loads((tmp_path / "knee.json").read_text())["curves"]
    assert [curve["name"].split()[0] for curve in curves] == ["kvcluster", "etcd"]
    assert all(curve["steps"][0]["result"]["watch"]["delivered"] for curve in curves)
    assert (tmp_path / "knee.png").read_bytes().startswith(b"\x89PNG")


def test_the_guide_from_a_production_to_a_factor(tmp_path: Path):
    """The guide's file, on fewer keys and watchers. Its keys then stand for those of a snapshot."""
    small = snippets("bench-production.md", "yaml")
    for large, few in (("300, keys: 3000", "3, keys: 6"), ("1950", "6"), ("122", "2"), ("700", "2"), ("400", "20")):
        small = small.replace(large, few)
    (tmp_path / "production.yaml").write_text(f"{small}duration_s: 0.5\nwarm_up_s: 0\n")
    check, sweep = re.findall(r"^    (kvcluster bench .*)", (ROOT / "docs/bench-production.md").read_text(), re.M)
    with run_etcd(tmp_path / "etcd") as url:
        commands = [
            f"export ETCDCTL_ENDPOINTS={url}",
            f"{check} --prefix /",
            snippets("bench-production.md", "sh"),
            f"{sweep} --max 1 --slo 'p99_ms < 1e9' || [ $? = 1 -o $? = 3 ]",  # a busy host may miss the SLO
        ]
        output = run(tmp_path, "sh", "-ec", "\n".join(commands))
    assert "22 of 22 events delivered" in output and "events delivered per put:" in output
    assert "The leader did not change." in output and "time to open all watchers:" in output
    assert "services: 6 keys, 3 prefixes, 201 bytes, 10 writes\n" in output
    assert re.search(r"^ +factor +achieved/s", output, re.M) or "times this load" in output


def test_the_load_test_of_an_operator_that_writes(tmp_path: Path):
    """On a busy host, the run may be inconclusive (exit code 3)."""
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    [command] = re.findall(r"^```sh\n(.*?)\n```", read_section("load.md", "Metrics, incidents"), re.M | re.S)
    smaller = command.replace("--objects 500 --rate 50", "--objects 5 --rate 5 --duration 1s")
    assert "reaction_p50_ms" in run(tmp_path, "sh", "-ec", f"{smaller} || [ $? = 3 ]")


@pytest.mark.parametrize(
    ("form", "outcome", "exit_codes"), [("faulty", "failed", [1]), ("corrected", "passed", [0, 3])]
)
def test_foreign_objects_in_the_setup_expose_a_client_that_caches_them(
    tmp_path: Path, form: str, outcome: str, exit_codes: list[int]
):
    """A busy host may make the run inconclusive (exit code 3), but the claim about the memory is still decided."""
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    recipe = snippets("load.md", 'sh title="foreign Secrets"').replace(".py faulty", f".py {form}")
    output = run(tmp_path, "sh", "-c", f"{recipe}echo $?")
    assert f"{outcome}: kb_per_object > 50 is false" in output
    assert int(output.splitlines()[-1]) in exit_codes, output


def test_the_compatibility_page_has_the_tested_versions_of_third_party_software():
    page = (ROOT / "docs/compatibility.md").read_text().partition("## Third-party software")[2].partition("\n## ")[0]
    tested = (ROOT / "tests/acceptance/operator_constraints.txt").read_text().splitlines()
    versions = re.findall(r"`([a-z-]+) ([0-9.]+)`", page)
    assert len(versions) == 7
    assert {f"{name}=={version}" for name, version in versions} <= {*tested}
