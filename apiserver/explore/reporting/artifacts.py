"""Keeps the whole log, the requests and the states of each run in a directory, for a CI job to upload.

    exploration-1/
        report.txt, result.json
        reference-1/                        run.json, log.txt, requests.jsonl, and a state-LABEL.json for each comparison
        kill_create_secrets_blog/run-1/     the same; beside it confirmation-1, control-1, …

Each exploration takes the next free number, so several tests can share a directory, and nothing is ever overwritten.
"""

from __future__ import annotations

import itertools
import json
import os
import re
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from apiserver.explore.comparing.end_state import EndState
from apiserver.explore.reporting.json_report import describe_run, format_json
from apiserver.explore.reporting.report import format_report, replay_in_shell
from apiserver.explore.results import Exploration, Run
from apiserver.server.interception import LoggedRequest
from kvcluster.support.files.result_files import write_result

MAX_NAME_CHARS = 200
"""The longest name of a run's directory. File systems allow 255 bytes, and the name of an object alone can have 253."""
WITHOUT_BODY = ("secrets", "tokenreviews")
"""The resources whose request bodies are not saved.

Such a body may hold a credential that the cluster has never stored, and that therefore cannot be redacted.
"""


class Artifacts:
    """Writes the files of one exploration into a new directory below `directory`. With None, it writes nothing.

    Runs in several threads may use it at once.

    A write that fails, as on a full disk, becomes a note of the report. It must not cost the results.

    Raises:
        ValueError: The directory cannot be created.
    """

    def __init__(self, directory: str | os.PathLike[str] | None) -> None:
        self._error: OSError | None = None
        try:
            self._directory = None if directory is None else _create_numbered(Path(directory), "exploration")
        except OSError as error:
            raise ValueError(f"artifacts {directory}: {error.strerror or error}") from None

    @property
    def is_enabled(self) -> bool:
        """Whether anything is kept."""
        return self._directory is not None

    def save(self, run: Run, role: str, log: Sequence[str], states: Mapping[str, EndState]) -> None:
        """Writes the files of one run, without the values of the Secrets that `states` know.

        Args:
            run: The run.
            role: Its purpose, such as "reference" or "confirmation".
            log: The whole output of the operator.
            states: The recorded states by label, oldest first.
        """
        if self._directory is None:
            return
        name = re.sub(r"[^\w.%-]", "_", run.trial.id)[:MAX_NAME_CHARS] if run.trial else ""
        redact = list(states.values())[-1].redact if states else str  # a state knows all Secrets up to its time
        files = {
            "run.json": json.dumps(describe_run(run), indent=1),
            "log.txt": redact("".join(f"{line}\n" for line in log)),
            "requests.jsonl": "".join(f"{json.dumps(_describe(request, redact))}\n" for request in run.requests),
            **{f"state-{label}.json": json.dumps(state.to_json(), indent=1) for label, state in states.items()},
        }
        try:
            _write(_create_numbered(self._directory / name, role), files)
        except OSError as error:
            self._error = error

    def save_result(self, exploration: Exploration) -> Exploration:
        """Writes the report. Returns the exploration with a note that names the directory."""
        if self._directory is None:
            return exploration
        report = format_report(exploration, replay_in_shell)
        try:
            _write(self._directory, {"report.txt": f"{report}\n", "result.json": f"{format_json(exploration)}\n"})
        except OSError as error:
            self._error = error
        note = f"The logs, requests and states of all runs are in {self._directory}."
        if self._error is not None:
            note = f"The artifacts in {self._directory} are incomplete: {self._error.strerror or self._error}."
        return exploration._replace(notes=[*exploration.notes, note])


def _create_numbered(parent: Path, name: str) -> Path:
    """Creates a directory with the next free number, such as "run-2", and returns it.

    Only the owner can read the directory, because an operator may log credentials of its own.
    """
    parent.mkdir(parents=True, exist_ok=True)
    numbers = itertools.count(1)
    while True:
        with suppress(FileExistsError):
            (directory := parent / f"{name}-{next(numbers)}").mkdir(mode=0o700)
            return directory


def _write(directory: Path, files: Mapping[str, str]) -> None:
    for name, content in files.items():
        write_result(directory / name, content)


def _describe(request: LoggedRequest, redact: Callable[[str], str]) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "time_s": request.time_s,
        "user": request.user,
        "process": request.process,
        "verb": request.verb,
        "path": request.path,
        "query": dict(request.query),
        "status": request.status,
        "faults": request.faults,
    }
    if request.method != "GET" and request.resource not in WITHOUT_BODY:
        with suppress(LookupError, ValueError):  # the body was dropped, or cannot be decoded
            entry["body"] = _redact_strings(request.json(), redact)
    return entry


def _redact_strings(value: Any, redact: Callable[[str], str]) -> Any:
    """Redacts each string in a JSON value.

    This must happen before the value is encoded, because the encoding would escape the quotes and line breaks of a
    secret.
    """
    if isinstance(value, dict):
        return {key: _redact_strings(item, redact) for key, item in value.items()}
    if isinstance(value, list):
        return [_redact_strings(item, redact) for item in value]
    return redact(value) if isinstance(value, str) else value
