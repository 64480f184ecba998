"""The systemd unit and the CI job of docs/store-systemd.md work, as far as that can be tested without systemd and GitHub."""

from __future__ import annotations

import asyncio
import configparser
import logging
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from kvcluster import Server, ServerConfig
from kvcluster.cli.config_file import read_config_file
from kvcluster.cli.serving import build_config
from kvcluster.client.sync import connect
from kvcluster.errors import PeerRejectedError
from tests.helpers.guides import DOCS
from tests.helpers.ports import free_ports
from tests.helpers.processes import run_process
from tests.helpers.waiting import WAIT_S
from tests.kvcluster.server.test_tls import Authority

PAGE = (DOCS / "store-systemd.md").read_text()
ONE_MEMBER, UNIT, THREE_MEMBERS, JOB = re.findall(r"^```\w+\n(.*?)^```", PAGE, re.M | re.S)
BIN = Path(sys.executable).parent


def localize(snippet: str, directory: Path) -> str:
    """Replaces the paths of the page with those of the test."""
    return re.sub("/etc/|/var/lib/", f"{directory}/", snippet.replace("/opt/kvcluster/bin", str(BIN)))


def test_the_service_notifies_systemd_and_stops_with_0(tmp_path: Path):
    unit = configparser.ConfigParser()
    unit.read_string(localize(UNIT, tmp_path / "etc"))
    command = shlex.split(unit["Service"]["ExecStart"])
    client_port, peer_port = free_ports(2)
    Path(command[-1]).parent.mkdir(parents=True)
    Path(command[-1]).write_text(
        localize(ONE_MEMBER.replace("2379\n", f"{client_port}\n").replace(":2380", f":{peer_port}"), tmp_path)
    )
    (tmp_path / unit["Service"]["StateDirectory"]).mkdir(int(unit["Service"]["StateDirectoryMode"], 8))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        systemd.settimeout(WAIT_S)
        environment = {"NOTIFY_SOCKET": systemd.getsockname()}  # a service has no HOME that it could write to
        with run_process(command, env=environment, cwd="/", stderr=subprocess.PIPE, text=True) as member:
            assert systemd.recv(100) == b"READY=1"
            with connect(f"http://127.0.0.1:{client_port}", timeout_s=WAIT_S) as client:
                assert client.status().leader
            member.terminate()
            _, log = member.communicate(timeout=WAIT_S)
    assert member.returncode == 0
    assert "ignored" not in log


@pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="systemd is not installed")
def test_systemd_accepts_the_unit(tmp_path: Path):
    file = tmp_path / "kvcluster.service"
    file.write_text(localize(UNIT, tmp_path))
    verified = subprocess.run(["systemd-analyze", "verify", file], capture_output=True, text=True, timeout=WAIT_S)
    assert verified.returncode == 0 and file.name not in verified.stderr, verified.stderr


@pytest.mark.logs_errors("lost its log")
async def test_three_machines_with_mtls_outlast_a_member_that_is_set_up_wrongly(tmp_path: Path, caplog):
    caplog.set_level(logging.INFO, "kvcluster")
    (tmp_path / "kvcluster").mkdir()
    authority = Authority(tmp_path / "kvcluster")
    ports = iter(free_ports(6))
    addresses = {f"10.0.0.1{number}:{port}": f"127.0.0.1:{next(ports)}" for number in range(3) for port in (2379, 2380)}

    def configure(number: int) -> ServerConfig:
        """Changes the file of m0 as the administrator of another machine does."""
        name = f"m{number}"
        authority.issue(name)
        text = THREE_MEMBERS.replace("name: m0", f"name: {name}").replace("/m0.", f"/{name}.")
        text = text.replace("urls: https://10.0.0.10", f"urls: https://10.0.0.1{number}")
        text = text.replace("/var/lib/kvcluster", f"/var/lib/{name}")
        for address, local_address in addresses.items():
            text = text.replace(address, local_address)
        (tmp_path / "file").write_text(localize(text, tmp_path))
        flags, ignored = read_config_file(str(tmp_path / "file"))
        assert ignored == []
        return replace(build_config(flags), heartbeat_interval=20, election_timeout=200)

    configs = [configure(number) for number in range(3)]
    assert configs[0].peer_tls.client_cert_auth and not configs[0].peer_secret_file
    async with asyncio.timeout(WAIT_S), Server(configs[0]) as m0, Server(configs[1]) as m1:
        async with Server(configs[2]) as m2:
            await m2.ready()
            await m2.client().put(b"order", b"paid")
            while caplog.text.count("connected to peer m2") < 2:  # noqa: ASYNC110 - a log has no event
                await asyncio.sleep(0.01)

        # The third machine is set up again: first with its old file, and then without the line `initial-cluster`.
        shutil.rmtree(configs[2].data_dir)
        with pytest.raises(PeerRejectedError, match="member m2 .* lost its log"):
            async with Server(configs[2]) as m2:
                await m2.wait_stopped()
        shutil.rmtree(configs[2].data_dir)
        async with Server(replace(configs[2], initial_cluster="")):
            while caplog.text.count("cluster ID mismatch") < 2:  # noqa: ASYNC110 - likewise
                await asyncio.sleep(0.01)
            for healthy in (m0, m1):
                assert (await healthy.client().get(b"order")).kv is not None


@pytest.mark.skipif(not shutil.which("make"), reason="make is not installed")
def test_the_ci_job(tmp_path: Path):
    """Like GitHub, runs each step in a new shell, with the variables of the file $GITHUB_ENV."""
    (tmp_path / "Makefile").write_text("test:\n\tetcdctl put greeting hello\n")
    exported = tmp_path / "variables"
    exported.touch()
    environment = {"PATH": f"{BIN}{os.pathsep}{os.environ['PATH']}", "HOME": str(tmp_path), "GITHUB_ENV": str(exported)}

    def run(script: str) -> None:
        variables = environment | dict(line.split("=", 1) for line in exported.read_text().splitlines())
        subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=variables, timeout=WAIT_S, check=True)

    install, *scripts, last = (step["run"] for step in yaml.safe_load(JOB)["jobs"]["test"]["steps"] if "run" in step)
    assert install.startswith("pip install")
    try:
        for script in scripts:
            run(script)
    finally:
        run(last)
