"""Runs the user's scenario in a thread of its own."""

from __future__ import annotations

import threading
import traceback
from concurrent.futures import Future

from apiserver.explore.cluster_copy import ClusterCopy, Intercept


def start_scenario(cluster: ClusterCopy, intercept: Intercept) -> Future[BaseException | None]:
    """Starts the scenario. The future receives its error, or None."""
    outcome: Future[BaseException | None] = Future()

    def run() -> None:
        try:
            cluster.play(intercept)
        except BaseException as error:  # pytest.fail does not raise an Exception
            outcome.set_result(error)
        else:
            outcome.set_result(None)

    threading.Thread(target=run, name="scenario", daemon=True).start()
    return outcome


def describe_error(error: BaseException) -> str:
    """Describes the error of a scenario in one line. A bare `assert` is described by its source."""
    message = str(error).strip().partition("\n")[0] or traceback.extract_tb(error.__traceback__)[-1].line
    return f"{type(error).__name__}: {message}"
