"""StatefulSets. Upstream: pkg/controller/statefulset.

controller  runs pods with stable names, in order or in parallel
pods        builds those pods and their PersistentVolumeClaims (PVC)
"""
