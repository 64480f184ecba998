"""The commands for chaos testing, membership and backups have their documented effect on running members."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from kvcluster import Cluster, cli
from kvcluster.client.sync import connect
from tests.waiting import WAIT_S

pytestmark = pytest.mark.process


Command = Callable[..., str]


@pytest.fixture
def kvcluster(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Command]:
    """Runs a command in this process, which saves the start of Python. It checks the exit code and returns the output."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)

    def run(line: str, code: int = 0) -> str:
        with pytest.raises(SystemExit) as ended:
            cli.run(line.split())
        out, error = capsys.readouterr()
        assert (ended.value.code or 0) == code, out + error
        return out

    yield run
    with suppress(SystemExit):
        cli.run(["down"])


def test_members_are_added_disturbed_and_removed(kvcluster: Command):
    def read(field: str, code: int = 0) -> list[object]:
        return [member[field] for member in json.loads(kvcluster("status --json", code))]

    kvcluster(f"up --members 1 --base-port 0 --faults --data-dir data --timeout {WAIT_S}")
    kvcluster("add --learner")
    assert read("state") == ["leader", "learner"]

    kvcluster("pause m1")
    assert read("state", code=1) == ["leader", "paused"]
    kvcluster("resume m1")
    pid = read("pid")[1]
    kvcluster("restart m1")
    assert read("pid")[1] != pid
    kvcluster("stop m1")
    assert read("state", code=1) == ["leader", "exited"]
    kvcluster("start m1")

    kvcluster("delay m1 5ms")
    kvcluster("drop m1 1%")
    table = kvcluster("status")
    assert "from and to m1 arrive 5 ms later" in table and "1% of the messages from and to m1 are lost" in table
    kvcluster("heal")
    assert "from and to m1" not in kvcluster("status")

    kvcluster("promote m1")
    assert "learner" not in read("state")
    kvcluster("remove m1")
    assert read("name") == ["m0"]


@pytest.mark.parametrize(
    ("commands", "revision"),
    [
        (["snapshot restore backup.db --data-dir data --bump-revision 1000", "up --data-dir data"], 1002),
        (["up --members 1 --from-snapshot backup.db"], 2),
    ],
    ids=["restore", "from-snapshot"],
)
def test_a_backup_starts_a_new_cluster(kvcluster: Command, commands: list[str], revision: int):
    with Cluster() as original:
        original.put("greeting", "hello")
        kvcluster(f"snapshot save backup.db --endpoints {original.url}")
    assert kvcluster("snapshot status backup.db").startswith("revision 2, 1 keys")
    *preparations, up = commands
    for command in preparations:
        kvcluster(command)
    (member,) = json.loads(kvcluster(f"{up} --base-port 0 --json --timeout {WAIT_S}"))
    with connect(member["url"]) as client:
        found = client.get(b"greeting")
    assert (found.kv.value, found.revision) == (b"hello", revision)
