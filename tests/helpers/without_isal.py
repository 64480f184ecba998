"""Imitates a CPU for which the library isal has no wheel."""

from __future__ import annotations

import runpy
import sys
from types import ModuleType

import pytest

from kvcluster.support.encoding import deflate


def hide_isal(monkeypatch: pytest.MonkeyPatch, module: ModuleType) -> None:
    """Gives a module the functions that it would have imported from `deflate` without isal."""
    monkeypatch.setitem(sys.modules, "isal", None)
    fallback = runpy.run_path(deflate.__file__)
    for name in "compress", "compressobj", "crc32", "decompress":
        if getattr(module, name, None) is getattr(deflate, name):
            monkeypatch.setattr(module, name, fallback[name])
