"""Strategic merge patches: merge patches that can also merge lists.

Objects are merged and null removes a field, as in RFC 7386. A list is replaced, unless the patch strategy of its field is
`merge`: then its objects are merged by the field's merge key, and scalars are added. A patch may contain directives:

    $patch: delete | replace                    on a map, or on an item of a merged list
    $retainKeys: [a, b]                         removes all other keys of the map
    $setElementOrder/<list>: [...]              the order of the patch's items in the result
    $deleteFromPrimitiveList/<list>: [...]      removes these scalars

A value that the object does not have yet is not merged: it loses its nulls and its maps with `$patch`, and the other
directives in it become unknown fields. A value that replaces another one is taken as it is.

In a merged list, the items in the patch have the order of the patch. All other items keep their order, and their
positions relative to older items in the patch, so new items come first. The old object is not changed, but the result
may share values with it.

Upstream: apimachinery pkg/util/strategicpatch.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping
from math import inf
from typing import Any

import orjson

from apiserver.errors import StatusError, bad_request
from apiserver.objects.meta.codec import go_format, go_type
from apiserver.objects.meta.schema import MAP, RAW, Field, Type

_PATCH = "$patch"
_RETAIN_KEYS = "$retainKeys"
_SET_ORDER = "$setElementOrder/"
_DELETE_SCALARS = "$deleteFromPrimitiveList/"


def strategic_merge(obj: Mapping[str, Any], patch: Any, schema: Type | None) -> dict[str, Any]:
    """Returns the patched object. `schema` is its type; without one, lists are replaced. Raises BadRequest."""
    if not isinstance(patch, dict):
        raise bad_request("Invalid JSON document: a strategic merge patch must be an object")
    return _merge_map(dict(obj), patch, schema)


def _merge_map(original: dict[str, Any], patch: dict[str, Any], type_: Type | None) -> dict[str, Any]:
    if _PATCH in patch:
        return _apply_map_directive(patch)
    merged = dict(original)
    if _RETAIN_KEYS in patch:
        _retain_keys(merged, patch)
    directives: list[str] = []
    for key, value in patch.items():
        if key[:1] == "$" and (key == _RETAIN_KEYS or key.startswith((_SET_ORDER, _DELETE_SCALARS))):
            directives.append(key)
        elif value is None or (type(value) is dict and _PATCH in value and type(merged.get(key)) is not dict):
            merged.pop(key, None)
        elif type(value) is not dict and type(value) is not list:
            merged[key] = value
        elif type(before := merged.get(key)) is not type(value):
            merged[key] = _as_new(value)
        else:
            merged[key] = _merge_value(before, value, type_, key)
    for directive in sorted(directives, reverse=True):  # the order is set first
        name = directive.partition("/")[2]
        if directive.startswith(_SET_ORDER):
            _set_order(merged, original, patch, name, type_)
        elif directive.startswith(_DELETE_SCALARS):
            _delete_scalars(merged, name, patch[directive])
    return merged


def _as_new(value: Any) -> Any:
    """Returns a map or a list without null fields, and without the maps in it that have the directive `$patch`."""
    if type(value) is list:
        return [
            _as_new(item) if type(item) is dict or type(item) is list else item
            for item in value
            if type(item) is not dict or _PATCH not in item
        ]
    kept = {}
    for key, inner in value.items():
        if type(inner) is list or (type(inner) is dict and _PATCH not in inner):
            kept[key] = _as_new(inner)
        elif inner is not None and type(inner) is not dict:
            kept[key] = inner
    return kept


def _apply_map_directive(patch: dict[str, Any]) -> dict[str, Any]:
    if patch[_PATCH] == "replace":
        return {key: value for key, value in patch.items() if key != _PATCH}
    if patch[_PATCH] == "delete":
        return {}
    raise _unknown_directive(patch)


def _unknown_directive(patch: dict[str, Any]) -> StatusError:
    return StatusError(500, "", f"unknown patch type: {go_format(patch[_PATCH])} in map: {go_format(patch)}")


def _lookup(type_: Type | None, key: str) -> tuple[Field | None, Type | None]:
    """Returns the Field and the type for a key. The Field is None unless `type_` is a struct.

    Raises 500, as kube-apiserver does, for an unknown field. So nested values of arbitrary JSON cannot be merged.
    """
    if type_ is None:
        return None, None
    if type_.kind == MAP:
        return None, type_.item
    field = type_.fields.get(key)
    if field is None:
        name = "RawExtension" if type_.kind == RAW else type_.name.rpartition(".")[2]
        raise StatusError(500, "", f'unable to find api field in struct {name} for the json field "{key}"')
    return field, field.type


def _merge_value(original: Any, patch: Any, owner: Type | None, key: str) -> Any:
    """Merges two maps or two lists. `owner` is the type that has the key."""
    field, type_ = _lookup(owner, key)
    if type(patch) is dict:
        return patch if field is not None and field.patch_strategy == "replace" else _merge_map(original, patch, type_)
    if field is None and owner is not None:  # kube-apiserver finds no patch strategy for a list in a map
        raise StatusError(500, "", "merging an object in json but data type is not struct, instead is: map")
    if field is None or not field.merges:
        return patch
    if field.merge_key:
        return _merge_objects(original, patch, field)
    return _merge_scalars(original, patch)


def _retain_keys(merged: dict[str, Any], patch: dict[str, Any]) -> None:
    retain = patch[_RETAIN_KEYS]
    if not isinstance(retain, list):
        raise bad_request("invalid patch format of retainKeys")
    retained = _indexes(retain)
    for key, value in patch.items():
        if key[:1] != "$" and value is not None and key not in retained:
            raise bad_request("invalid patch format of retainKeys")
    for key in [key for key in merged if key not in retained]:
        del merged[key]


def _delete_scalars(merged: dict[str, Any], key: str, values: Any) -> None:
    if values is None:
        merged.pop(key, None)
    elif isinstance(values, list) and isinstance(merged.get(key), list):
        deleted = _indexes(values)
        merged[key] = [value for value in merged[key] if _hashable(value) not in deleted]


# Lists --------------------------------------------------------------------------------------------------------------


def _hashable(value: Any) -> Hashable:
    """Returns a hashable key for a value. A client can send objects and lists where scalars are expected."""
    return orjson.dumps(value, option=orjson.OPT_SORT_KEYS) if isinstance(value, dict | list) else value


_Indexes = dict[Hashable, int]


def _indexes(values: Iterable[Any]) -> _Indexes:
    """Maps each value to the index of its first occurrence, so that long lists take linear time."""
    indexes: _Indexes = {}
    for index, value in enumerate(values):
        indexes.setdefault(_hashable(value), index)
    return indexes


def _mixed_types(original: list[Any], patch: list[Any]) -> StatusError:
    return StatusError(500, "", f"list element types are not identical: {go_format([original, patch])}")


def _merge_scalars(original: list[Any], patch: list[Any]) -> list[Any]:
    if len({type(value) for value in (*original, *patch)}) > 1:
        raise _mixed_types(original, patch)
    known, patched = _indexes(original), _indexes(patch)
    unpatched = [original[index] for value, index in known.items() if value not in patched]
    return _order([patch[index] for index in patched.values()], unpatched, patched, known)


def _merge_objects(original: list[Any], patch: list[Any], field: Field) -> list[Any]:
    """Merges a list of objects by their merge key. If an item is {"$patch": "replace"}, the patch replaces the list."""
    key, item = field.merge_key, field.type.item
    if not all(isinstance(element, dict) for element in patch):
        raise _mixed_types(original, patch)
    kept, additions = list(original), []
    deleted: set[Any] = set()
    replaces = False
    for element in patch:
        directive = element.get(_PATCH)
        if directive is None:
            additions.append(element)
        elif directive == "delete":
            deleted.add(_key_of(element, key))
        elif directive == "replace":
            replaces = True
        elif directive == "merge":
            raise StatusError(500, "", "merging lists cannot yet be specified in the patch")
        else:
            raise _unknown_directive(element)
    if replaces:  # items with equal keys are kept, next to each other
        return _order([], additions, {}, _indexes_by_key(additions, key), key)
    if deleted:
        kept = [value for value in kept if _key_of(value, key) not in deleted]
    known = _indexes_by_key(kept, key)
    index_of = dict(known)
    patched: _Indexes = {}
    for element in additions:
        wanted = _key_of(element, key)
        patched.setdefault(wanted, len(patched))
        position = index_of.get(wanted)
        if position is None:
            index_of[wanted] = len(kept)
            kept.append(element)
        else:
            kept[position] = _merge_map(kept[position], element, item)
    if len(patched) == len(kept) and None not in patched:  # the patch has every item
        return [kept[index_of[wanted]] for wanted in patched]
    named: list[Any] = []
    unpatched: list[Any] = []
    for value in kept:
        (named if _key_of(value, key) in patched else unpatched).append(value)
    return _order(named, unpatched, patched, known, key)


def _indexes_by_key(items: list[Any], key: str) -> _Indexes:
    """Maps each merge key to the index of the first item that has it."""
    indexes: _Indexes = {}
    for index, value in enumerate(items):
        indexes.setdefault(_key_of(value, key), index)
    return indexes


def _key_of(value: Any, key: str) -> Any:
    """Returns the merge key of an item. Raises 500, as kube-apiserver does, if the item has none."""
    if not isinstance(value, dict) or key not in value:
        raise StatusError(500, "", f"map: {go_format(value)} does not contain declared merge key: {key}")
    merge_key = value[key]
    if isinstance(merge_key, dict | list):
        raise bad_request(f"the merge key {key} of an item must be a scalar")
    return merge_key


def _set_order(
    merged: dict[str, Any], original: dict[str, Any], patch: dict[str, Any], name: str, owner: Type | None
) -> None:
    order, before, changes = patch[_SET_ORDER + name], original.get(name, []), patch.get(name, [])
    for value in (order, before, changes):
        if not isinstance(value, list):
            actual = "nil" if value is None else go_type(value)
            raise StatusError(500, "", f"expected a []interface {{}}, but received a {actual}")
    field = _lookup(owner, name)[0]
    key = "" if field is None else field.merge_key
    sent_order, in_patch = order, changes
    if key:
        order = [_key_of(value, key) for value in order]
        in_patch = [_key_of(value, key) for value in changes if not isinstance(value, dict) or _PATCH not in value]
        before = _keys_after_deletion(before, changes, in_patch, key)
    remaining = iter(order)
    if order and not all(value in remaining for value in in_patch):
        lists = f"{go_format(changes)}\n doesn't match {_SET_ORDER[:-1]} list:\n{go_format(sent_order)}"
        raise StatusError(500, "", f"The order in patch list:\n{lists}\n")
    values, ordered = merged.get(name), _indexes(order)
    if values is None:
        return
    named = [value for value in values if _hashable(_key_of(value, key) if key else value) in ordered]
    unpatched = [value for value in values if _hashable(_key_of(value, key) if key else value) not in ordered]
    merged[name] = _order(named, unpatched, ordered, _indexes(before), key)


def _keys_after_deletion(original: list[Any], patch: list[Any], patched: list[Any], key: str) -> list[Any]:
    """Returns the keys of the old list, in which new items take the places that deletions have freed at its end.

    Upstream changes the old list in place before it reads its order.
    """
    deleted = {_key_of(value, key) for value in patch if value.get(_PATCH) == "delete"}
    kept = [name for value in original if (name := _key_of(value, key)) not in deleted]
    known = set(kept)
    return (kept + [name for name in dict.fromkeys(patched) if name not in known])[: len(original)]


def _order(named: list[Any], unpatched: list[Any], order: _Indexes, before: _Indexes, key: str = "") -> list[Any]:
    """Merges two lists: `named`, sorted by `order`, and `unpatched`, sorted by `before`.

    The next item comes from `unpatched` only if both candidates are in `before`, and the unpatched item is earlier there.
    """

    def position(value: Any, where: _Indexes) -> float:
        return where.get(value[key] if key else _hashable(value), inf)  # merge keys are scalars

    named = sorted(named, key=lambda value: position(value, order))
    if not unpatched:
        return named
    unpatched = sorted(unpatched, key=lambda value: position(value, before))
    result: list[Any] = []
    i = j = 0
    while i < len(unpatched) and j < len(named):
        left, right = position(unpatched[i], before), position(named[j], before)
        if left < right < inf:
            result.append(unpatched[i])
            i += 1
        else:
            result.append(named[j])
            j += 1
    return result + unpatched[i:] + named[j:]
