"""StatefulSets. Upstream: pkg/controller/statefulset.

controller  runs pods with stable names, in order or in parallel
pods        builds those pods and their PersistentVolumeClaims (PVC)
steady      lets the reconcile of a StatefulSet skip the pods for which it has nothing to do
"""
