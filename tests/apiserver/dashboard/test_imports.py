"""The imports between the dashboard's JavaScript modules."""

from __future__ import annotations

import re
from graphlib import TopologicalSorter

from tests.architecture.test_imports import ROOT

JAVASCRIPT_IMPORT = re.compile(r"""\b(?:from|import)\s*\(?\s*["'](\.[^"']*)["']""")


def test_no_javascript_modules_import_each_other():
    """Re-exports and dynamic imports count, too."""
    imports = {
        path: {(path.parent / name).resolve() for name in JAVASCRIPT_IMPORT.findall(path.read_text())}
        for path in (ROOT / "apiserver").rglob("*.js")
    }
    assert imports[ROOT / "apiserver/dashboard/static/main.js"]
    assert set().union(*imports.values()) <= imports.keys()
    TopologicalSorter(imports).prepare()  # raises CycleError with the modules
