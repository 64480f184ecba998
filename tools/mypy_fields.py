"""A mypy plugin that rejects `pod.get("field")` if the TypedDict has no such field.

mypy itself checks only `pod["field"]`. With `get`, a misspelled field would silently be None.

A plugin's hook replaces mypy's own, so this one calls the internal function that computes the result of `get`. Only the
mypy of constraints.txt loads the plugin: setup.py compiles without it.
"""

from collections.abc import Callable
from difflib import get_close_matches

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.nodes import StrExpr
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import typed_dict_get_callback
from mypy.types import Type, TypedDictType


def check_get(context: MethodContext) -> Type:
    if not isinstance(context.type, TypedDictType) or not context.args[0]:
        return typed_dict_get_callback(context)

    fields, type_name = context.type.items, context.type.fallback.type.name
    key, key_type = context.args[0][0], context.arg_types[0][0]
    for field in try_getting_str_literals(key, key_type) or ():
        if field in fields:
            continue
        message = f'TypedDict "{type_name}" has no key "{field}"'
        if similar := get_close_matches(field, fields, n=1):
            message += f'; did you mean "{similar[0]}"?'
            # Continue with the intended field. Otherwise each use of the result would be one more error, or unchecked.
            context = context._replace(args=[[StrExpr(similar[0])], *context.args[1:]])
        context.api.fail(message, key, code=TYPEDDICT_ITEM)
    return typed_dict_get_callback(context)


class FieldsPlugin(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        return check_get if fullname == "typing.Mapping.get" else None


def plugin(version: str) -> type[Plugin]:
    return FieldsPlugin
