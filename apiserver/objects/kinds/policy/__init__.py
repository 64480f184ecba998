"""policy/v1: PodDisruptionBudget (PDB).

Upstream: pkg/apis/policy.
"""
