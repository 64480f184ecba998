"""apiregistration.k8s.io/v1: APIServices, which configure the aggregation layer.

Upstream: kube-aggregator/pkg/apis/apiregistration.
"""
