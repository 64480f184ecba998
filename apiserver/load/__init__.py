"""Load tests for Kubernetes: of an API server's watches, and of a user's own client. This package is an application.

It builds on the load tester's model and engine in kvcluster/bench, which know nothing about Kubernetes.
"""
