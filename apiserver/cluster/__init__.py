"""Runs the components of a cluster: in one event loop (ControlPlane, ClusterStore), or one process for each."""
