"""`apiserver try`: checks manifests by applying them to a new cluster. This package is an application.

files       reads the manifests, with their lines
helm_hooks  the order in which Helm creates the objects of a chart
check       applies the manifests and diagnoses them (apiserver/diagnosis)
needs       what workloads need beyond the check's own nodes
deleted     finds the objects that the cluster has deleted meanwhile
formats     formats the findings as text, JSON, JUnit XML or Markdown
dumps       turns the output of `kubectl get -o yaml` back into the manifests that would create its objects
pod_limit   stops a check whose manifests create too many pods
rights      finds out what the containers that have started are allowed to do
"""
