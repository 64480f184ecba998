"""The host's CPU architecture, by the name that Go and Kubernetes give it."""

import platform

_GO_NAMES = {"x86_64": "amd64", "aarch64": "arm64", "armv7l": "arm"}


def architecture() -> str:
    """Returns the CPU architecture as in GOARCH, such as "amd64"."""
    machine = platform.machine().lower()
    return _GO_NAMES.get(machine, machine)
