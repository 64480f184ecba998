"""The built-in kinds that the API server serves, and their discovery and OpenAPI documents.

Most directories are an API group, with one module for each kind. `index.py` lists the modules, and `catalog_of`
returns their resources in a version of Kubernetes. The module of a kind is imported when it is first used.

Upstream: pkg/apis (defaults and validation), pkg/registry (strategies), pkg/printers (tables).
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.objects.kinds._lazy_exports import *
else:  # for modules that rarely need these names, which are slow to load; all others import the defining module
    __getattr__ = lazy_getattr(__name__)
