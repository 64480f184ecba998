"""Prepares manifests for `apply` and `install`. The commands that write them are in testing/commands.

packages      renders Helm charts, and rejects OLM bundles
cert_manager  issues the certificates that the manifests expect of cert-manager
webhooks      points webhook manifests at a local server
crd_batches   decides which CRDs are written together
applied       the objects of the arguments `apply` and `install`, which the clusters of a process share
"""
