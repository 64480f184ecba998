"""Records explorations with real operators: `make explore-recordings`, or with `ARGS='crash drift'` only some.

A file is replaced only if the live exploration has the right result, and its replay has the same.
"""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from apiserver import Exploration
from apiserver.explore.running.pool import count_cores
from apiserver.testing.access import backend_of
from tests.apiserver.explore.recordings.encoding import read_recording, write_recording
from tests.apiserver.explore.recordings.pools import record, replay
from tests.apiserver.explore.recordings.subjects import SUBJECTS, Subject, start_cluster

EXPLORATIONS_PER_CORE = 2
"""An exploration that is recorded has few runs at once, and these mostly wait."""


def list_verdicts(result: Exploration) -> list[tuple[object, ...]]:
    return [(run.trial.id, run.verdict, run.tolerance, run.symptoms) for run in result.runs]


def record_subject(subject: Subject) -> None:
    draft = subject.path.with_suffix(".draft")
    with start_cluster(subject.installation) as kube:
        live, recorded = record(partial(subject.explore, kube))
        subject.check(live)
        try:
            write_recording(draft, recorded)
            replayed = replay(partial(subject.explore, kube), read_recording(draft, backend_of(kube).registry.catalog))
            assert list_verdicts(replayed) == list_verdicts(live), (
                f"{list_verdicts(replayed)} replays {list_verdicts(live)}"
            )
            subject.check(replayed)
            draft.replace(subject.path)
        finally:
            draft.unlink(missing_ok=True)


def record_in_process(name: str) -> bool:
    """Each recording patches modules, so it needs a process of its own."""
    done = subprocess.run([sys.executable, "-m", __spec__.name, name], capture_output=True, text=True, check=False)
    if done.returncode == 0:
        print(f"{name}: {SUBJECTS[name].path.stat().st_size / 1000:.0f} kB", flush=True)
    else:
        print(f"{name} has failed:\n{done.stderr}", flush=True)
    return done.returncode == 0


def main(names: list[str]) -> int:
    if unknown := set(names) - SUBJECTS.keys():
        sys.exit(f"{min(unknown)} is unknown: expected one of {', '.join(SUBJECTS)}")
    if len(names) == 1:
        record_subject(SUBJECTS[names[0]])
        return 0
    with ThreadPoolExecutor(EXPLORATIONS_PER_CORE * count_cores()) as executor:
        successes = list(executor.map(record_in_process, names or SUBJECTS))
    return 0 if all(successes) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
