"""The feature gates of Kubernetes, with their stage and default in each served version.

Upstream: pkg/features/kube_features.go.
"""

GATES: dict[str, int] = {
    "HPAScaleToZero": 37,
}
"""Maps each gate to the first minor version in which it is enabled by default."""
