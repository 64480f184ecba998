"""The cache of decoded specs: it does not change the results of decoding, and its size is limited."""

from __future__ import annotations

import copy

import pytest

from apiserver.objects.kinds.schemas import find_type
from apiserver.objects.meta import DecodeError, ResultCache, SizedCache, decode_typed, result_cache

POD = {
    "apiVersion": "v1",
    "kind": "Pod",
    "spec": {
        "containers": [{"name": "c", "resources": {"limits": {"cpu": "1000m"}}, "ports": None}],
        "tolerations": [],
    },
    "status": {"phase": "Running"},
    "metadata": {"name": "a"},
}


def test_equal_specs_are_decoded_equally_but_not_shared():
    pod = find_type("core.v1.Pod")
    first, second = copy.deepcopy(POD), copy.deepcopy(POD)
    assert decode_typed(first, pod) == decode_typed(second, pod) == []
    assert first == second
    assert second["spec"] == {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}]}
    assert first["spec"]["containers"] is not second["spec"]["containers"]
    second["spec"]["containers"].clear()
    third = copy.deepcopy(POD)
    decode_typed(third, pod)
    assert third == first


def test_errors_are_reported_every_time():
    pod = find_type("core.v1.Pod")
    for _ in range(2):
        unknown = {**copy.deepcopy(POD), "spec": {"bogus": 1, "containers": []}}
        assert decode_typed(unknown, pod) == ["spec.bogus"]
        with pytest.raises(DecodeError):
            decode_typed({**copy.deepcopy(POD), "spec": {"hostNetwork": "yes"}}, pod)


def test_true_and_1_are_different_keys():
    pod = find_type("core.v1.Pod")
    decode_typed({"spec": {"hostNetwork": True}}, pod)
    with pytest.raises(DecodeError):
        decode_typed({"spec": {"hostNetwork": 1}}, pod)


def test_size_is_limited():
    cache: ResultCache[int] = ResultCache()
    for number in range(3 * result_cache.MAX_ENTRIES):
        cache.put(cache.key_of("x", {"n": number}), number)
    assert len(cache) <= result_cache.MAX_ENTRIES
    assert cache.key_of("x", "y" * (result_cache.MAX_BYTES + 1)) is None
    assert cache.key_of("x", {"n": 10**30}) is None
    assert cache.find(None) is None


def test_a_cyclic_load_just_above_the_limit_still_finds_most_results():
    by_count: ResultCache[bool] = ResultCache()
    by_size: SizedCache[bool] = SizedCache()
    size_bytes = result_cache.MAX_CACHE_BYTES // result_cache.MAX_ENTRIES
    numbers = [*range(result_cache.MAX_ENTRIES * 11 // 10)] * 10
    misses_by_count = misses_by_size = 0
    for number in numbers:
        if not by_count.find(key := by_count.key_of("x", number)):
            by_count.put(key, True)
            misses_by_count += 1
        if not by_size.get(number):
            by_size.add(number, True, size_bytes)
            misses_by_size += 1
    assert max(misses_by_count, misses_by_size) < len(numbers) / 2
