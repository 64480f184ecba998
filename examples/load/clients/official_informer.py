"""Keeps all pods in the cache of the official Python client's informer."""

import threading

from kubernetes import client, config
from kubernetes.informer import SharedInformer

config.load_kube_config()
SharedInformer(client.CoreV1Api().list_pod_for_all_namespaces).start()
threading.Event().wait()
