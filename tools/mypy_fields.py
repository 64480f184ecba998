"""A mypy plugin that rejects `pod.get("field")` if the TypedDict has no such field.

mypy itself checks only `pod["field"]`. With `get`, a misspelled field would silently be None.

A plugin's hook replaces mypy's own, so this one calls the internal function that computes the result of `get`. Only the
mypy of constraints.txt loads the plugin: setup.py compiles without it.
"""

from collections.abc import Callable

from mypy.errorcodes import TYPEDDICT_ITEM
from mypy.plugin import MethodContext, Plugin
from mypy.plugins.common import try_getting_str_literals
from mypy.plugins.default import typed_dict_get_callback
from mypy.types import Type, TypedDictType


def check_get(context: MethodContext) -> Type:
    if isinstance(context.type, TypedDictType) and context.args[0]:
        key, key_type = context.args[0][0], context.arg_types[0][0]
        for field in try_getting_str_literals(key, key_type) or ():
            if field not in context.type.items:
                type_name = context.type.fallback.type.name
                context.api.fail(f'TypedDict "{type_name}" has no key "{field}"', key, code=TYPEDDICT_ITEM)
    return typed_dict_get_callback(context)


class FieldsPlugin(Plugin):
    def get_method_hook(self, fullname: str) -> Callable[[MethodContext], Type] | None:
        return check_get if fullname == "typing.Mapping.get" else None


def plugin(version: str) -> type[Plugin]:
    return FieldsPlugin
