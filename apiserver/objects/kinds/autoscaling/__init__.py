"""autoscaling/v1 and v2: HorizontalPodAutoscaler (HPA).

Upstream: pkg/apis/autoscaling.
"""
