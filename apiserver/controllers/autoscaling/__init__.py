"""The HorizontalPodAutoscaler (HPA) controller: scales workloads by their metrics.

metrics_client  reads the metrics APIs
replicas        the replica calculator: the replica count for one metric
proposals       runs the calculator for an entry of an HPA's spec.metrics
limits          stabilization windows, scaling policies, and minimum and maximum replicas
autoscaler      the controller

Upstream: pkg/controller/podautoscaler.
"""
