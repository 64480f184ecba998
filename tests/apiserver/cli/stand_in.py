"""Runs the stand-in for kind as a user does."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import chdir
from pathlib import Path
from typing import Any

import click
from click.testing import CliRunner, Result

from apiserver.cli.app import app
from apiserver.cli.kind.commands import main
from tests.apiserver.cli.processes import logging_to_stderr
from tests.helpers.processes import kubectl_command
from tests.helpers.waiting import WAIT_S


class Kind:
    """Runs the script of `apiserver kind`, and kubectl, as a user whose home directory is `home`."""

    def __init__(self, home: Path) -> None:
        self.home = home
        self.kubeconfig = home / ".kube" / "config"
        self._state_dir = home / "kvcluster" / "kind"
        written = CliRunner(env={"XDG_STATE_HOME": str(home)}).invoke(app, ["kind", f"--bin-dir={home}/it's a cache"])
        assert written.exit_code == 0, written.output
        self._environment = {"PATH": f"{written.stdout.strip()}:{os.environ['PATH']}", "HOME": str(home)}

    def run(self, command: list[str], stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        environment = self._environment | variables
        return subprocess.run(
            command, input=stdin, env=environment, cwd=self.home, capture_output=True, text=True, timeout=WAIT_S
        )

    def __call__(self, arguments: str, stdin: str = "", **variables: str) -> subprocess.CompletedProcess[str]:
        return self.run(["kind", *arguments.split()], stdin, **variables)

    def invoke(self, arguments: str, stdin: str = "", **variables: str) -> Result:
        """Runs a command in this process, without the script. Not for a cluster that must outlive its command."""
        command = click.Command("kind", callback=lambda: sys.exit(main(self._state_dir, arguments.split())))
        environment = {**dict.fromkeys(os.environ), **self._environment, **variables}
        with chdir(self.home), logging_to_stderr():
            return CliRunner(env=environment).invoke(command, input=stdin, catch_exceptions=False)

    def kubectl(self, arguments: str, stdin: str = "") -> str:
        result = self.run([*kubectl_command(self.kubeconfig), *arguments.split()], stdin)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def list_objects(self, arguments: str) -> dict[str, Any]:
        objects = json.loads(self.kubectl(f"get {arguments} --output=json"))["items"]
        return {f"{obj['kind']}/{obj['metadata']['name']}": obj for obj in objects}

    def find_store_url(self) -> str:
        """Returns the URL of the store of the only cluster. Its socket is in one of the cluster's temporary directories."""
        (record,) = self._state_dir.glob("*/private-dirs")
        directories = record.read_text().split("\0")[:-1]
        (path,) = [path for directory in directories for path in Path(directory).rglob("store.sock")]
        return f"unix://{path}"

    def list_state(self) -> list[Path]:
        return list(self._state_dir.glob("*"))
