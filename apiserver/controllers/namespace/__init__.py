"""The content of namespaces. Upstream: pkg/controller/namespace, serviceaccount and certificates/rootcacertpublisher.

controller  deletes the content of terminating namespaces
defaults    creates the default ServiceAccount and the root CA ConfigMap in each namespace
"""
