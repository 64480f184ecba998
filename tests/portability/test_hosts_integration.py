"""The README's three examples print what it shows, on a table of hosts.

Each row combines several conditions, to keep the table cheap. The other files of this directory test them one by one.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.docs.test_snippets import OUTPUT, SNIPPET
from tests.helpers.processes import WITHOUT_UNUSED_PLUGINS
from tests.helpers.shells import paste
from tests.helpers.waiting import WAIT_S

HERE = Path(__file__).resolve().parent
UNSHARE = ("unshare", "--map-root-user", "--mount", "--net")
ENTER_POD = """
ip link set lo up
mount -t tmpfs -o mode=0777 pod /var/run
mkdir -p /var/run/secrets/kubernetes.io/serviceaccount
printf dummy >/var/run/secrets/kubernetes.io/serviceaccount/token
exec unshare --map-user=54321 --map-group=54321 "$@"
"""
"""Runs a command with a token, a volume of mode 0777, and a UID without a name."""
DEAD_PROXY = "http://127.0.0.1:9"

MORE_TESTS = '''

CRON_JOB = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: 0 1 * * *
  timeZone: Europe/Berlin
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: job}]}}}}
"""


def test_another_client_reads_an_object_with_a_time_zone(kube):
    from urllib.request import urlopen

    kube.apply(CRON_JOB)
    with kube.env(), urlopen(f"{kube.url}/apis/batch/v1/cronjobs") as response:
        assert b"Europe/Berlin" in response.read()
'''
"""The README's test alone would notice neither a proxy nor missing zone files."""

SMALLER = {
    "--put-total 2000": "--put-total 2 --warm-up 0",
    "2,000 puts, 1,000,000 of 1,000,000": "2 puts, 1,000 of 1,000",
}


@dataclass(frozen=True)
class Host:
    shell: str
    directory: str = "work"
    """The name of the working directory, which is also the default of HOME and TMPDIR."""
    variables: dict[str, str | None] = field(default_factory=dict)
    """None removes a variable."""
    is_pod: bool = False
    is_full_size: bool = False


HOSTS = {
    "macos-zsh-space-long-tmpdir": Host("zsh", "Pat's files " + "x" * 100, {"PYTHONPATH": str(HERE / "like_macos")}),
    "proxy-home-is-root-no-zone-files": Host(
        "bash",
        variables={
            "HOME": "/",
            "HTTP_PROXY": DEAD_PROXY,
            "HTTPS_PROXY": DEAD_PROXY,
            "NO_PROXY": ".corp.example",
            "PYTHONTZPATH": "",
        },
        is_full_size=True,
    ),
    "pod-no-home-open-volume": Host(
        "sh",
        variables={
            "HOME": None,
            "TMPDIR": "/var/run",
            "KVCLUSTER_TRUST_WRITABLE_DIRS": "1",
            "KUBERNETES_SERVICE_HOST": "192.0.2.1",
            "KUBERNETES_SERVICE_PORT": "443",
        },
        is_pod=True,
    ),
}


def build_environment(host: Host, directory: Path) -> dict[str, str]:
    variables = {
        "PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]]),
        "HOME": str(directory),
        "TMPDIR": str(directory),
        "PYTEST_ADDOPTS": " ".join(WITHOUT_UNUSED_PLUGINS),
        # On a busy host, an election can take longer than etcdctl waits by default.
        "ETCDCTL_COMMAND_TIMEOUT": f"{WAIT_S}s",
        "ETCDCTL_DIAL_TIMEOUT": f"{WAIT_S}s",
        **{name: os.environ[name] for name in ("GOGC", "GOMEMLIMIT")},  # see tests/conftest.py
        **host.variables,
    }
    return {name: value for name, value in variables.items() if value is not None}


@pytest.mark.parametrize("host", HOSTS.values(), ids=HOSTS.keys())
def test_the_examples_of_the_readme_print_what_it_shows(host: Host, tmp_path: Path):
    readme = (HERE.parents[1] / "README.md").read_text()
    if not host.is_full_size:
        for written, smaller in SMALLER.items():
            assert written in readme
            readme = readme.replace(written, smaller)
    [test] = [code for language, code in SNIPPET.findall(readme) if language == "python"]
    examples = [code for language, code in SNIPPET.findall(readme) if language == "sh"]
    outputs = OUTPUT.findall(readme)
    assert len(examples) == len(outputs) == 3

    up = f"kvcluster up --timeout {WAIT_S // 2}"  # its error must come before the shell's timeout
    if host.is_pod:
        if shutil.which("unshare") is None or subprocess.run([*UNSHARE, "true"], capture_output=True).returncode:
            pytest.skip("the host forbids user namespaces")
        wrapper = [*UNSHARE, "sh", "-ec", ENTER_POD, "sh"]
    else:
        wrapper = []
        up += " --base-port 0"  # other tests share this network

    directory = tmp_path / host.directory
    directory.mkdir()
    (directory / "test_site.py").write_text(test + MORE_TESTS)
    commands = "".join(examples).replace("kvcluster up", up)
    script = f"trap 'kvcluster down' EXIT\n{commands}trap - EXIT"
    printed = paste(host.shell, script, directory, build_environment(host, directory), wrapper)

    printed = re.sub(r"killed m\d", "killed m2", printed)  # any member can be the leader
    assert "2 passed" in printed
    assert [line for line in "".join(outputs).splitlines() if line not in printed] == [], printed
