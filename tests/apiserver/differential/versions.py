"""The Kubernetes version of a comparison. Our side runs at the version of the real servers, or of the recording."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from apiserver.features import KubernetesVersion

_VERSION: ContextVar[KubernetesVersion] = ContextVar("compared version", default="1.34")


def compared_version() -> KubernetesVersion:
    """Returns the version of the current comparison. Outside `comparing`, it is that of most recordings, 1.34."""
    return _VERSION.get()


def set_compared_version(version: KubernetesVersion) -> None:
    """Sets the version for the rest of a command."""
    _VERSION.set(version)


@contextmanager
def comparing(version: KubernetesVersion) -> Iterator[None]:
    token = _VERSION.set(version)
    try:
        yield
    finally:
        _VERSION.reset(token)
