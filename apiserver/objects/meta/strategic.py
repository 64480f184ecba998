"""Strategic merge patches: merge patches that can also merge lists.

Objects are merged and null removes a field, as in RFC 7386. A list is replaced, unless the patch strategy of its field is
`merge`: then its objects are merged by the field's merge key, and scalars are added. A patch may contain directives:

    $patch: delete | replace                    on a map, or on an item of a merged list
    $retainKeys: [a, b]                         removes all other keys of the map
    $setElementOrder/<list>: [...]              the order of the patch's items in the result
    $deleteFromPrimitiveList/<list>: [...]      removes these scalars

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
from apiserver.objects.meta.codec import go_format
from apiserver.objects.meta.schema import LIST, MAP, STRUCT, Field, Type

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
    directive = patch.get(_PATCH)
    if directive is not None:
        return _apply_map_directive(original, patch, type_, directive)
    merged = dict(original)
    if _RETAIN_KEYS in patch:
        _retain_keys(merged, patch)
    ordered: list[str] = []
    for key, value in patch.items():
        if key[:1] == "$":
            if key.startswith(_SET_ORDER):
                ordered.append(key)
            elif key.startswith(_DELETE_SCALARS):
                _delete_scalars(merged, key[len(_DELETE_SCALARS) :], value)
            elif key != _RETAIN_KEYS:
                merged[key] = value  # not a directive: the decoder reports an unknown field
        elif value is None:
            merged.pop(key, None)
        elif type(value) is dict or type(value) is list:
            merged[key] = _merge_value(merged.get(key), value, type_, key)
        else:
            merged[key] = value
    for directive in ordered:
        key = directive[len(_SET_ORDER) :]
        _set_order(merged, original, patch, key, patch[directive], _lookup(type_, key)[0])
    return merged


def _apply_map_directive(
    original: dict[str, Any], patch: dict[str, Any], type_: Type | None, directive: Any
) -> dict[str, Any]:
    rest = {key: value for key, value in patch.items() if key != _PATCH}
    if directive == "replace":
        return _merge_map({}, rest, type_)
    if directive == "delete":
        return {}
    if directive == "merge":
        return _merge_map(original, rest, type_)
    raise _unknown_directive(patch)


def _unknown_directive(patch: dict[str, Any]) -> StatusError:
    return StatusError(500, "", f"unknown patch type: {go_format(patch[_PATCH])} in map: {go_format(patch)}")


def _lookup(type_: Type | None, key: str) -> tuple[Field | None, Type | None]:
    """Returns the Field and the type for a key. The Field is None unless `type_` is a struct with that key."""
    if type_ is None:
        return None, None
    if type_.kind == STRUCT:
        field = type_.fields.get(key)
        return (field, field.type) if field is not None else (None, None)
    return None, type_.item if type_.kind == MAP else None


def _merge_value(original: Any, patch: Any, owner: Type | None, key: str) -> Any:
    """Merges a map or a list into the value of a key. `owner` is the type that has the key."""
    field, type_ = _lookup(owner, key)
    if type(patch) is dict:
        if type(original) is not dict or (field is not None and field.patch_strategy == "replace"):
            original = {}
        return _merge_map(original, patch, type_)
    if field is not None and field.merges and field.type.kind == LIST:
        return _merge_list(original if type(original) is list else [], patch, field)
    return patch


def _retain_keys(merged: dict[str, Any], patch: dict[str, Any]) -> None:
    retain = patch[_RETAIN_KEYS]
    if retain is None:
        return
    if not isinstance(retain, list):
        raise bad_request("invalid patch format of retainKeys")
    retained = _indexes(retain)
    for key, value in patch.items():
        if key[:1] != "$" and value is not None and key not in retained:
            raise bad_request("invalid patch format of retainKeys")
    for key in [key for key in merged if key not in retained]:
        del merged[key]


def _delete_scalars(merged: dict[str, Any], key: str, values: Any) -> None:
    if not isinstance(values, list):
        raise bad_request("invalid patch format of primitive list")
    if isinstance(merged.get(key), list):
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


def _merge_list(original: list[Any], patch: list[Any], field: Field) -> list[Any]:
    item = field.type.item
    if item is not None and item.kind == STRUCT:
        return _merge_objects(original, patch, field, item)
    known, patched = _indexes(original), _indexes(patch)
    union = original + [patch[index] for value, index in patched.items() if value not in known]
    named = [value for value in union if _hashable(value) in patched]
    unpatched = [value for value in union if _hashable(value) not in patched]
    return _order(named, unpatched, patched, known)


def _merge_objects(original: list[Any], patch: list[Any], field: Field, item: Type) -> list[Any]:
    """Merges a list of objects by their merge key. If an item is {"$patch": "replace"}, the patch replaces the list."""
    key = field.merge_key
    if not key:
        raise bad_request(f"{field.name}: a list without a merge key cannot be merged")
    if not all(isinstance(element, dict) for element in patch):
        if original:
            raise StatusError(500, "", f"list element types are not identical: {go_format([original, patch])}")
        return patch  # the decoder rejects it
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
    if replaces or not original:  # items with equal keys are kept, too
        return [_merge_map({}, element, item) for element in additions]
    known = _indexes_by_key(original, key)
    if deleted:
        kept = [value for value in kept if value[key] not in deleted]
    index_of = _indexes_by_key(kept, key) if deleted else dict(known)
    patched: _Indexes = {}
    for element in additions:
        wanted = _key_of(element, key)
        patched.setdefault(wanted, len(patched))
        position = index_of.get(wanted)
        if position is None:
            index_of[wanted] = len(kept)
            kept.append(_merge_map({}, element, item))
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
    merged: dict[str, Any], original: dict[str, Any], patch: dict[str, Any], name: str, order: Any, field: Field | None
) -> None:
    if not isinstance(order, list):
        raise bad_request("invalid patch format of setElementOrder list")
    values = merged.get(name)
    if not isinstance(values, list) or field is None or not field.merges:
        return
    before = original.get(name)
    before = before if isinstance(before, list) else []
    key = field.merge_key
    if key:
        order = [_key_of(value, key) for value in order]
        before = [_key_of(value, key) for value in before]
        in_patch = [_key_of(value, key) for value in patch.get(name) or () if _PATCH not in value]
    else:
        in_patch = list(patch.get(name) or ())
    patched, ordered = _indexes(in_patch), _indexes(order)
    if [value for value in order if _hashable(value) in patched] != in_patch:
        raise bad_request(f"The order in patch list:\n{in_patch}\n doesn't match {_SET_ORDER}{name} list:\n{order}\n")
    named = [value for value in values if _hashable(_key_of(value, key) if key else value) in ordered]
    unpatched = [value for value in values if _hashable(_key_of(value, key) if key else value) not in ordered]
    merged[name] = _order(named, unpatched, ordered, _indexes(before), key)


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
