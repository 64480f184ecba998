"""Structural schemas: parses the openAPIV3Schema of a CRD, and applies it to custom resources.

schema, rules        read a schema, and check the schema itself
values, lists        validate objects
screening            recognizes valid values quickly
numbers              validates the limits of numbers
correlation          compares updated values with the old ones
defaulting, pruning  set defaults, and remove unknown fields
types                builds the type of an object for server-side apply
formats, mail        check the format of strings
patterns             compiles regular expressions
jsonpath             finds values by the paths of printer columns
field_paths          resolves the paths of validation rules and selectable fields

Upstream: apiextensions-apiserver/pkg/apiserver/schema.
"""

from apiserver.objects.meta.structural.correlation import deep_equal, is_unchanged, old_items
from apiserver.objects.meta.structural.defaulting import drop_nulls, set_defaults
from apiserver.objects.meta.structural.field_paths import resolve_field_path
from apiserver.objects.meta.structural.formats import is_known_format
from apiserver.objects.meta.structural.jsonpath import PathError, compile_path
from apiserver.objects.meta.structural.lists import find_duplicates
from apiserver.objects.meta.structural.numbers import to_int64
from apiserver.objects.meta.structural.patterns import PatternError, compile_pattern
from apiserver.objects.meta.structural.pruning import WHOLE_OBJECT, prune
from apiserver.objects.meta.structural.rules import (
    check_keywords,
    check_structural,
    find_unsupported,
    format_causes,
    walk,
)
from apiserver.objects.meta.structural.schema import Schema, pattern_size
from apiserver.objects.meta.structural.screening import Screen
from apiserver.objects.meta.structural.types import build_type
from apiserver.objects.meta.structural.values import build_strict_screen, find_causes, find_causes_of_change
