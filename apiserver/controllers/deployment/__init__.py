"""Deployments. Upstream: pkg/controller/deployment.

controller  keeps one ReplicaSet for each revision of the pod template
rollout     the next size of each ReplicaSet
status      the counts and conditions of a Deployment
"""
