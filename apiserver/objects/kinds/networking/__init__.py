"""networking.k8s.io/v1: Ingress, IngressClass, NetworkPolicy, IPAddress and ServiceCIDR.

Upstream: pkg/apis/networking.
"""
