"""What the containers of simulated pods do.

    image and command ─► annotations of the pod ─► rules of a test, the newest last ─► a Program for each container

An unknown program runs for ever if the restartPolicy of its pod is Always. Otherwise the pod is meant to end, such as that of a
Job, and the program succeeds after a second. Unknown init containers succeed at once.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from functools import lru_cache
from math import inf
from typing import Any, NamedTuple

from apiserver.client import Object
from apiserver.nodes.pods import Failure, reject_image
from apiserver.nodes.simulated.annotations import (
    COMPLETE_AFTER,
    EXIT_CODE,
    PREFIX,
    SIMULATE,
    START_AFTER,
    TERMINATE_AFTER,
    TERMINATION_CODE,
    annotation_of,
    exit_code_of,
    seconds_of,
)
from apiserver.nodes.simulated.image_names import is_missing, not_found
from apiserver.nodes.simulated.programs import ENDLESS, End, find_end

SUCCESS = End(0.0)
SOON = End(1.0)
TERMINATED = End(0.0, 143)
"""The end of a program that does not handle TERM."""


class Program(NamedTuple):
    """What a container does.

    end           how it ends by itself
    on_term       how it ends when it is told to. It is killed if this takes longer than the grace period
    start_s       how long its pod waits before it creates the containers; inf: until another rule applies
    pull_failure  why its image cannot be pulled
    is_ready      what its readiness probe says
    once_for      the rule because of which it ends only once; None: it ends after each start
    """

    end: End
    on_term: End = TERMINATED
    start_s: float = 0.0
    pull_failure: Failure | None = None
    is_ready: bool = True
    once_for: Hashable = None


class Simulation(NamedTuple):
    """What a rule, or the annotation nodes.kvcluster/simulate, changes. fields: of Program.

    is_once: whether it ends each container only once.
    """

    fields: Mapping[str, Any]
    is_once: bool = False


class Change(NamedTuple):
    """A simulation for a pod. key: identifies the rule. container: its name; "": all in spec.containers."""

    key: Hashable
    simulation: Simulation
    container: str = ""


HOLD = Simulation({"start_s": inf})
KEEP_RUNNING = Simulation({"end": ENDLESS})
NOT_READY = Simulation({"end": ENDLESS, "is_ready": False})


def crash(exit_code: int, reason: str = "") -> Simulation:
    return Simulation({"end": End(0.0, exit_code, reason)})


def end_once(exit_code: int) -> Simulation:
    return Simulation({"end": End(0.0, exit_code)}, is_once=True)


def fail_pulls(message: str = "") -> Simulation:
    """message: of the registry; "": there is no such image."""
    return Simulation({"pull_failure": Failure("", message)})


SIMULATIONS: dict[str, Callable[[Object], Simulation]] = {
    "hold": lambda pod: HOLD,
    "keep-running": lambda pod: KEEP_RUNNING,
    "not-ready": lambda pod: NOT_READY,
    "fail": lambda pod: end_once(exit_code_of(pod, 1)),
    "finish": lambda pod: end_once(0),
    "crash-loop": lambda pod: crash(exit_code_of(pod, 1)),
    "out-of-memory": lambda pod: crash(137, "OOMKilled"),
    "image-pull-error": lambda pod: fail_pulls(),
}
"""The values of the annotation nodes.kvcluster/simulate."""


def find_programs(pod: Object, rules: Iterable[Change], done: Container[object] = ()) -> dict[str, Program]:
    """The programs of the pod's containers, by name. rules: oldest first. done: (rule, container) that have ended once."""
    spec = pod["spec"]
    unknown = ENDLESS if (spec.get("restartPolicy") or "Always") == "Always" else SOON
    programs = {each["name"]: _program_of(each, unknown) for each in spec["containers"]}
    main = tuple(programs)
    for each in spec.get("initContainers") or ():
        programs[each["name"]] = _program_of(each, ENDLESS if each.get("restartPolicy") == "Always" else SUCCESS)
    for each in spec.get("ephemeralContainers") or ():
        programs[each["name"]] = _program_of(each, ENDLESS)
    annotations = pod["metadata"].get("annotations")
    if annotations and any(name.startswith(PREFIX) for name in annotations):
        programs |= {name: _annotated(pod, programs[name], is_server=unknown is ENDLESS) for name in main}
        rules = (*_simulated(pod), *rules)
    for change in rules:
        for name in [change.container] if change.container else main:
            if name in programs and (change.key, name) not in done:
                programs[name] = programs[name]._replace(**_fields(change))
    return programs


def _program_of(container: Object, unknown: End) -> Program:
    words = (*(container.get("command") or ()), *(container.get("args") or ()))
    return _program(container.get("image", ""), words, unknown)


@lru_cache(maxsize=1024)  # called for each change of a pod
def _program(image: str, words: tuple[str, ...], unknown: End) -> Program:
    """words: command and args; (): the image's program. unknown: the end of programs that are not known."""
    pull_failure = reject_image(image)
    if pull_failure is None and is_missing(image):
        pull_failure = Failure("", not_found(image))
    end = (
        find_end(image, words) if words or unknown is not SUCCESS else None
    )  # init containers follow only their command
    return Program(end or unknown, pull_failure=pull_failure)


def _annotated(pod: Object, program: Program, *, is_server: bool) -> Program:
    """The program with what the pod's annotations say. is_server: whether the pod is meant to run for ever."""
    end, on_term = program.end, program.on_term
    complete_s, term_s = seconds_of(pod, COMPLETE_AFTER), seconds_of(pod, TERMINATE_AFTER)
    if complete_s is not None and not is_server:
        end = End(complete_s)
    if annotation_of(pod, EXIT_CODE):
        end = end._replace(exit_code=exit_code_of(pod))
    on_term = End(term_s or 0.0, exit_code_of(pod, TERMINATED.exit_code, TERMINATION_CODE))
    return program._replace(end=end, on_term=on_term, start_s=seconds_of(pod, START_AFTER) or 0.0)


def _simulated(pod: Object) -> Iterator[Change]:
    name = annotation_of(pod, SIMULATE)
    if name in SIMULATIONS:
        yield Change((SIMULATE, name, exit_code_of(pod)), SIMULATIONS[name](pod))


def _fields(change: Change) -> Mapping[str, Any]:
    """The fields of Program that a rule changes. If there are several rules for the end of a program, the last one counts."""
    fields, is_once = change.simulation
    return {**fields, "once_for": change.key if is_once else None} if "end" in fields else fields


def find_mistakes(pod: Object) -> Iterator[str]:
    """What is wrong with the pod's annotations. Such annotations have no effect."""
    name, seconds = annotation_of(pod, SIMULATE), annotation_of(pod, START_AFTER)
    if name and name not in SIMULATIONS:
        yield f"{SIMULATE}: {name!r} is unknown; there are: {', '.join(SIMULATIONS)}"
    if seconds and seconds_of(pod, START_AFTER) is None:
        yield f"{START_AFTER}: {seconds!r} is not a number of seconds"
