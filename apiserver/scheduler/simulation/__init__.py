"""Scheduling without a cluster, for `simulate` and `apiserver scheduler simulate`."""
