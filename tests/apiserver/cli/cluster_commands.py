"""Which commands of `apiserver` look up a running cluster. test_lookup.py fails if a command is in neither table."""

ON_A_RUNNING_CLUSTER = {
    "status": [],
    "why": [],
    "history": ["namespace/default"],
    "top": [],
    "watch": [],
    "dashboard": [],
    "kill": ["scheduler"],
    "pause": ["scheduler"],
    "start": ["scheduler"],
    "down": [],
}
"""The required arguments of each command."""
WITHOUT_LOOKUP = [
    "up", "run", "try", "explore", "load", "serve", "scheduler", "controllers", "nodes", "envtest", "kind", "image", "kubeconfig",
]  # fmt: skip
"""These commands start a cluster or a component, or need no cluster."""
