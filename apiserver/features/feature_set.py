"""`FeatureSet`: the Kubernetes version of a cluster, and the features that are enabled in it.

Clusters of different versions can share a process, so the feature set is a context variable. The API server sets it for
each request, and each component for its own tasks. It has no default: code that has lost its context, for example in a
new thread, must fail instead of behaving like another version. A cache whose results depend on a feature must have
`current_features()` in its key.

Upstream: component-base/featuregate.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Set
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from functools import cache
from typing import Literal, cast

from apiserver.features.changes import CHANGES
from apiserver.features.gates import GATES, Stage
from apiserver.features.support import IMPLEMENTED, MISSING
from kvcluster.support.configuration.go_flags import parse_bool
from kvcluster.support.errors import ConfigError

KubernetesVersion = Literal["1.34", "1.35", "1.36", "1.37"]
"""A Kubernetes version that a cluster can serve."""
DEFAULT_VERSION: KubernetesVersion = "1.37"
RELEASES: Mapping[KubernetesVersion, str] = {"1.34": "1.34.3", "1.35": "1.35.4", "1.36": "1.36.2", "1.37": "1.37.1"}
"""Maps each version to the patch release that /version reports. It has the defaults of gates.py, which patches can change."""
_PIN = re.compile(r"v?(\d{1,4}\.\d{1,4})(\.[xX*]|\.\d+([-+][\w.+-]+)?)?!?", re.ASCII)
"""A version as test suites pin it. The wildcards and the final "!" are those of setup-envtest."""
_GROUPS = {"AllAlpha": Stage.ALPHA, "AllBeta": Stage.BETA}
"""Maps the names that set all gates of a stage to that stage."""


class FeatureSet:
    """The features of a cluster. `find_features` returns one instance for equal settings, so it can be a cache key.

    Attributes:
        version: The version, such as "1.34".
        minor: The minor version, such as 34.
        release: The patch release, such as "1.34.3".
        states: The state of each gate that exists in this version.
        overrides: The values of --feature-gates.
        enabled: Whether each feature gate and each ungated change is enabled.
        allows_privileged: Whether containers may be privileged (--allow-privileged).
    """

    __slots__ = ("allows_privileged", "enabled", "minor", "overrides", "release", "states", "version")

    def __init__(self, version: KubernetesVersion, overrides: Mapping[str, bool], allows_privileged: bool) -> None:
        self.version = version
        self.allows_privileged = allows_privileged
        self.minor = int(version.partition(".")[2])
        self.release = RELEASES[version]
        states = {name: gate.state_in(version) for name, gate in GATES.items()}
        self.states = {name: state for name, state in states.items() if state.stage is not None}
        self.enabled = {name: state.is_on_by_default for name, state in states.items()}
        self.enabled |= {name: self.minor >= since for name, since in CHANGES.items()}
        self.overrides = overrides
        self._override(overrides)
        self._check_dependencies()

    def find_unsupported(self, served: Set[str] = frozenset()) -> list[str]:
        """Returns the gates, as "Name=value", that were set to a value that is not fully supported here.

        `served` has the plural names of the served resources. An implemented gate also needs its resources.
        """
        names = [name for name in self.states if self._is_unsupported(name, served)]
        return [f"{name}={str(self.enabled[name]).lower()}" for name in names]

    def _is_unsupported(self, name: str, served: Set[str]) -> bool:
        gate, is_on = GATES[name], self.enabled[name]
        is_changed = is_on != self.states[name].is_on_by_default
        gap = MISSING.get(name)
        if not is_on:
            is_absent = gap is not None and not gap.is_partial
            return is_changed and not (gate.can_be_disabled or is_absent)
        if gap is not None:
            return is_changed or name in self.overrides
        # Code that never asks for a gate has the feature in all versions, or in none.
        is_switched = name in IMPLEMENTED and gate.can_be_disabled and set(gate.resources.split()) <= served
        return is_changed and not is_switched

    def _override(self, overrides: Mapping[str, bool]) -> None:
        """Applies the values of --feature-gates. A gate's own value wins over AllAlpha and AllBeta."""
        for group, stage in _GROUPS.items():
            if group in overrides:
                self.enabled |= {name: overrides[group] for name, state in self.states.items() if state.stage is stage}
        for name, value in overrides.items():
            if name in _GROUPS:
                continue
            if name not in self.states:
                raise ConfigError(f"unrecognized feature gate: {name}")
            state = self.states[name]
            if state.is_locked and value != state.is_on_by_default:
                given, locked = str(value).lower(), str(not value).lower()
                raise ConfigError(f"cannot set feature gate {name} to {given}, feature is locked to {locked}")
            self.enabled[name] = value

    def _check_dependencies(self) -> None:
        if not self.enabled["FeatureGateDependencies"]:
            return
        for name in self.states:
            disabled = " ".join(required for required in GATES[name].requires.split() if not self.enabled[required])
            if disabled and self.enabled[name]:
                raise ConfigError(f"{name} is enabled, but depends on features that are disabled: [{disabled}]")


def find_features(version: str, gates: Mapping[str, bool] = {}, *, allows_privileged: bool = True) -> FeatureSet:
    """Returns the features of a version, with the values of --feature-gates. Raises ConfigError."""
    return _build_features(parse_version(version), frozenset(gates.items()), allows_privileged)


def parse_pin(pin: str) -> str:
    """Returns "1.35" for a pin such as "1.35.0", "v1.35" or "1.35.x", even if it is not served. Raises ConfigError."""
    if not isinstance(pin, str):
        raise ConfigError(f'the Kubernetes version must be a string such as "{DEFAULT_VERSION}", not {pin!r}')
    match = _PIN.fullmatch(pin)
    if match is None:
        raise ConfigError(f"{pin!r} is not a Kubernetes version; choose one of {', '.join(RELEASES)}")
    return match[1]


def parse_version(pin: str) -> KubernetesVersion:
    """Returns the served version that a pin names. Raises ConfigError, which suggests the nearest served version."""
    version = parse_pin(pin)
    if version not in RELEASES:
        raise ConfigError(
            f"Kubernetes version {pin!r} is not served; choose one of {', '.join(RELEASES)} "
            f"(the nearest is {find_nearest(version)})"
        )
    return cast(KubernetesVersion, version)


def find_nearest(version: str) -> KubernetesVersion:
    """Returns the served version that is nearest to a version such as "1.33"."""
    for served in RELEASES:  # they ascend without gaps
        if _as_numbers(served) >= _as_numbers(version):
            return served
    return max(RELEASES)


def _as_numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")]


def nearest_version(info: Mapping[str, object]) -> KubernetesVersion | None:
    """Returns the served version that is nearest to the one in a server's response to /version; None if it has none."""
    minor = re.match(r"\d+", str(info.get("emulationMinor") or info.get("minor")))  # some providers report "34+"
    if minor is None:
        return None
    return find_nearest(f"1.{minor[0]}")


def parse_gates(settings: Iterable[str]) -> dict[str, bool]:
    """Parses the values of --feature-gates, such as "WatchList=true" or "kube:WatchList=true". Raises ConfigError."""
    gates = {}
    for setting in settings:
        key, has_value, value = (part.strip() for part in setting.partition("="))
        component, _, name = key.rpartition(":")
        if component not in ("", "kube"):
            raise ConfigError(f"component not registered: {component}")
        if not has_value:
            raise ConfigError(f"missing bool value for {name}")
        gates[name] = parse_bool(f"invalid value of {name}={value}", value)
    return gates


@cache
def _build_features(
    version: KubernetesVersion, gates: frozenset[tuple[str, bool]], allows_privileged: bool
) -> FeatureSet:
    return FeatureSet(version, dict(gates), allows_privileged)


CURRENT_FEATURES: ContextVar[FeatureSet] = ContextVar("features")


def current_features() -> FeatureSet:
    """Returns the features of the cluster that the current task belongs to. Raises RuntimeError if none are set."""
    features = CURRENT_FEATURES.get(None)
    if features is None:  # not the variable's own LookupError, which callers would take for a missing object
        raise RuntimeError(
            "no Kubernetes version is set in this task or thread; run this code in a cluster, a ControllerManager or a "
            "Scheduler, which set one with using_features"
        )
    return features


def is_enabled(feature: str) -> bool:
    """Returns whether a feature gate, or a change in changes.py, is enabled in the current cluster.

    Raises RuntimeError if no features are set.
    """
    return current_features().enabled[feature]


@contextmanager
def using_features(features: FeatureSet) -> Iterator[None]:
    """Makes the features current inside the block, and for the tasks that it creates."""
    token = CURRENT_FEATURES.set(features)
    try:
        yield
    finally:
        CURRENT_FEATURES.reset(token)


def using_client_features() -> AbstractContextManager[None]:
    """Like `using_features`, for code that clients run too: outside of a cluster, it follows the default version."""
    current = CURRENT_FEATURES.get(None)
    return using_features(find_features(DEFAULT_VERSION) if current is None else current)
