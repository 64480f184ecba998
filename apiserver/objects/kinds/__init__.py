"""The built-in kinds that the API server serves, and their discovery and OpenAPI documents.

Most directories are an API group, with one module for each kind. `index.py` lists the modules, and `catalog_of`
returns their resources in a version of Kubernetes. Modules are imported lazily.

Upstream: pkg/apis (defaults and validation), pkg/registry (strategies), pkg/printers (tables).
"""

from typing import TYPE_CHECKING

from kvcluster.support.lazy import lazy_getattr

if TYPE_CHECKING:
    from apiserver.objects.kinds.builtin import BUILTIN, catalog, catalog_of
    from apiserver.objects.kinds.catalogs import GROUPS, Catalog
    from apiserver.objects.kinds.decoding import (
        FIELD_VALIDATIONS,
        WARN,
        check_type_meta,
        decode_body,
        decode_body_of,
        decode_object,
        decode_options,
    )
    from apiserver.objects.kinds.documents.discovery import (
        AGGREGATED_MEDIA_TYPE,
        aggregated_discovery,
        api_group_list,
        api_versions,
        find_api_group,
        find_api_resource_list,
    )
    from apiserver.objects.kinds.documents.openapi import (
        OpenApiDocument,
        openapi_document,
        openapi_index,
        openapi_v2_document,
    )
    from apiserver.objects.kinds.documents.openapi_paths import subresource_schema
    from apiserver.objects.kinds.metadata import Validator, validate_annotations, validate_labels
    from apiserver.objects.kinds.metrics import METRICS
    from apiserver.objects.kinds.resource import Resource, Subresource
    from apiserver.objects.kinds.scaling import apply_scale, scale_of, scale_table, validate_scale
    from apiserver.objects.kinds.schemas import find_type, types
    from apiserver.objects.kinds.strategy import USER_METADATA, restore
else:
    __getattr__ = lazy_getattr(
        __name__,
        {
            "apiserver.objects.kinds.builtin": ["BUILTIN", "catalog", "catalog_of"],
            "apiserver.objects.kinds.catalogs": ["GROUPS", "Catalog"],
            "apiserver.objects.kinds.decoding": [
                "FIELD_VALIDATIONS",
                "WARN",
                "check_type_meta",
                "decode_body",
                "decode_body_of",
                "decode_object",
                "decode_options",
            ],
            "apiserver.objects.kinds.documents.discovery": [
                "AGGREGATED_MEDIA_TYPE",
                "aggregated_discovery",
                "api_group_list",
                "api_versions",
                "find_api_group",
                "find_api_resource_list",
            ],
            "apiserver.objects.kinds.documents.openapi": [
                "OpenApiDocument",
                "openapi_document",
                "openapi_index",
                "openapi_v2_document",
            ],
            "apiserver.objects.kinds.documents.openapi_paths": ["subresource_schema"],
            "apiserver.objects.kinds.metadata": ["Validator", "validate_annotations", "validate_labels"],
            "apiserver.objects.kinds.metrics": ["METRICS"],
            "apiserver.objects.kinds.resource": ["Resource", "Subresource"],
            "apiserver.objects.kinds.scaling": ["apply_scale", "scale_of", "scale_table", "validate_scale"],
            "apiserver.objects.kinds.schemas": ["find_type", "types"],
            "apiserver.objects.kinds.strategy": ["USER_METADATA", "restore"],
        },
    )
