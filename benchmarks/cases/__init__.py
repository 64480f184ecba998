"""The cases of the benchmarks. A new case also needs its two marker lines in benchmarks/README.md."""

from benchmarks.cases import (
    fleet,
    growth_apiserver,
    growth_store,
    kubernetes,
    large_store,
    memory,
    namespaces,
    ordinary,
    replication,
    resets,
    scale,
    simulate,
    startup,
    tail,
    watchers,
)

CASES = (
    ordinary.CASE,
    watchers.CASE,
    replication.CASE,
    memory.CASE,
    large_store.CASE,
    *kubernetes.CASES,
    fleet.CASE,
    tail.CASE,
    simulate.CASE,
    scale.CASE,
    namespaces.CASE,
    *startup.CASES,
    resets.CASE,
    growth_store.CASE,
    growth_apiserver.CASE,
)
