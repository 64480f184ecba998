# The package imports these names on first use: kvcluster/support/lazy.py reads this file at run time.

from apiserver.objects.kinds.builtin import catalog as catalog
from apiserver.objects.kinds.builtin import catalog_of as catalog_of
from apiserver.objects.kinds.decoding import decode_object as decode_object
from apiserver.objects.kinds.documents.openapi import OpenApiDocument as OpenApiDocument
from apiserver.objects.kinds.documents.openapi import OpenApiEncoder as OpenApiEncoder
from apiserver.objects.kinds.documents.openapi import openapi_document as openapi_document
from apiserver.objects.kinds.documents.openapi import openapi_index as openapi_index
from apiserver.objects.kinds.documents.openapi import openapi_v2_document as openapi_v2_document
