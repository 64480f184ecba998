"""flowcontrol.apiserver.k8s.io/v1: API Priority and Fairness. Objects are validated and stored, but have no effect.

Upstream: pkg/apis/flowcontrol.
"""
