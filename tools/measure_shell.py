"""Searches for the scripts on which the simulated shell spends the most CPU time.

    python -m tools.measure_shell [CHECKOUT]

The results are multiples of the CPU time of `while :; do :; done`, in this checkout or in another one. Each generated
script runs with a part of the budget. The slowest ones then get the whole budget: as a command of `kubectl exec`, and
in a pod whose containers, probes and hooks all run the script. It takes about five minutes.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from itertools import count
from random import Random

from apiserver.nodes.simulated import shell
from apiserver.nodes.simulated.containers.command_outcomes import predict_pod
from tests.apiserver.nodes.simulated.costly_scripts import LOOP, all_scripts, pod_with_script, random_script

SMALL, LARGE = 300, 30_000
"""The sizes of the states that the scripts build."""
RANDOM_SCRIPTS = 300
FINALISTS = 20
PAIRS = 3
ENVIRONMENT = shell.Environment("busybox", {}, has_other_variables=False, hostname="web", started_s=0.0)
MEASURE_ENDLESS_LOOP = """
import sys, time
from apiserver.nodes.simulated import shell
for _ in sys.stdin:
    start_s = time.process_time()
    shell.run_command(["sh", "-c", "while :; do :; done"], shell.Environment("busybox", {}, False, "web", 0.0), shell.Input())
    print(time.process_time() - start_s, flush=True)
"""

_pod_numbers = count()


def cpu_s(action: Callable[[], object]) -> float:
    start_s = time.process_time()
    action()
    return time.process_time() - start_s


def execute(script: str, max_cost: int = shell.MAX_COST) -> None:
    shell.run_command(["sh", "-c", script], ENVIRONMENT, shell.Input(), budget=shell.Budget(max_cost))


def predict_new_pod(script: str) -> None:
    predict_pod(pod_with_script(f"{script} # {next(_pod_numbers)}", containers=2))  # The comment defeats the caches.


def find_slowest_scripts() -> list[str]:
    random = Random(0)
    large_scripts = [*all_scripts(LARGE), *(random_script(random, max_size=500_000) for _ in range(RANDOM_SCRIPTS))]
    candidates = []
    # A script with a large state spends much of its budget before it reaches the operation that it repeats.
    for scripts, max_cost in ((list(all_scripts(SMALL)), shell.MAX_COST // 20), (large_scripts, shell.MAX_COST // 2)):
        print(f"{len(scripts)} scripts", flush=True)
        scripts.sort(key=lambda script: cpu_s(partial(execute, script, max_cost)), reverse=True)
        candidates += scripts[: 2 * FINALISTS]
    candidates.sort(key=lambda script: cpu_s(partial(execute, script)), reverse=True)
    return candidates[:FINALISTS]


def main(checkout: str = ".") -> None:
    scripts = find_slowest_scripts()
    command = [sys.executable, "-c", MEASURE_ENDLESS_LOOP]
    with subprocess.Popen(command, cwd=checkout, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as reference:

        def ratio(action: Callable[[], object]) -> float:
            """Returns the median of several pairs, because the speed of the host drifts."""
            assert reference.stdin is not None and reference.stdout is not None
            ratios = []
            for _ in range(PAIRS):
                print(file=reference.stdin, flush=True)
                endless_loop_s = float(reference.stdout.readline())
                ratios.append(cpu_s(action) / endless_loop_s)
            return statistics.median(ratios)

        rows = [
            (ratio(partial(execute, script)), ratio(partial(predict_new_pod, script)), script) for script in scripts
        ]
    print("exec   pod  script")
    for exec_ratio, pod_ratio, script in sorted(rows, reverse=True):
        shortened = script.replace("; x=$x$x", "").replace(LOOP, "LOOP")
        print(f"{exec_ratio:4.1f}  {pod_ratio:4.1f}  {shortened[:100]!a}")


if __name__ == "__main__":
    main(*sys.argv[1:])
