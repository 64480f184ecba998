"""Validation of PriorityClass (scheduling.k8s.io/v1)."""

from __future__ import annotations

from tests.apiserver.objects.kinds.cases import accepted, validation

test_validation = validation("""
PriorityClass
then value = 6
> value: Forbidden: may not be changed in an update.

PriorityClass
then preemptionPolicy = "x"
> preemptionPolicy: Invalid value: "x": field is immutable
""")


test_accepted = accepted("""
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high}
value: 1000000
globalDefault: false
preemptionPolicy: Never
""")
