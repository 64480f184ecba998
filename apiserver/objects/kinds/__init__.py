"""The built-in kinds that the API server serves, and their discovery and OpenAPI documents.

Most directories are an API group, with one module for each kind. `index.py` lists the modules, and `catalog_of`
returns their resources in a version of Kubernetes. The module of a kind is imported when it is first used.

Upstream: pkg/apis (defaults and validation), pkg/registry (strategies), pkg/printers (tables).
"""

# For modules that rarely need these names, which are slow to load; all others import the defining module.
lazy from apiserver.objects.kinds.builtin import catalog, catalog_of
lazy from apiserver.objects.kinds.decoding import decode_object
lazy from apiserver.objects.kinds.documents.openapi import (
    OpenApiDocument,
    OpenApiEncoder,
    openapi_document,
    openapi_index,
    openapi_v2_document,
)
