"""What the controllers of workloads share. Upstream: the files directly in pkg/controller, and pkg/controller/history.

pod_owner    the base class of controllers whose objects own pods
pod_control  creates and deletes pods, with slow start and expectations
ownership    adopts and releases objects by label selector
pods         whether a pod is active, ready or available, and which pods to delete first
revisions    the history of a pod template, in ControllerRevisions
"""
