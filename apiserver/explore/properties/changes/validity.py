"""Checks without a server whether a changed sample is valid by its schema, and whether its pod templates are valid pods."""

from __future__ import annotations

from apiserver.client import Object
from apiserver.explore.properties.changes.fields import Field
from apiserver.explore.properties.changes.meaning import is_pod_spec
from apiserver.features import DEFAULT_VERSION, find_features, using_features
from apiserver.objects.kinds.custom.decoding import decode_embedded, validate_embedded
from apiserver.objects.kinds.pod_template.template import default_pod_spec, validate_pod_spec
from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, DefaultsBudget, decode_typed, deep_copy
from apiserver.objects.meta.structural import Schema, find_causes, find_duplicates, prune, set_defaults


def read_schema(source: Object) -> Schema:
    with using_features(find_features(DEFAULT_VERSION)):
        return Schema(source)


def list_problems(sample: Object, schema: Schema) -> set[str]:
    """Returns the validation errors of a sample that can be found without a server.

    A change is valid if it adds no error to those of the original sample.

    A CRD has only the structure of a pod template. The rules of pods apply when the operator creates one.
    """
    obj, unknown = deep_copy(sample), list[str]()
    with using_features(find_features(DEFAULT_VERSION)):
        prune(obj, schema, unknown, is_resource=True)
        set_defaults(obj, schema, DefaultsBudget())
        causes = decode_embedded(obj, schema, unknown) or validate_embedded(obj, schema)
        causes += [*find_causes(obj, schema), *find_duplicates(obj, schema)]
        for field in filter(is_pod_spec, Field(None, "", "", obj, None).walk()):
            spec = deep_copy(field.value)
            try:
                decode_typed(spec, find_type("core.v1.PodSpec"))
            except DecodeError:
                unknown.append(field.path)
            else:
                default_pod_spec(spec)
                causes += validate_pod_spec(spec, field.path)
    return {*unknown, *(f"{cause.field}: {cause.reason}" for cause in causes)}
