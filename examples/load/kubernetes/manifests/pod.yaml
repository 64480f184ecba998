# The pod of the Kubernetes examples. The load tester makes sure that its copies never run on a real node.
apiVersion: v1
kind: Pod
metadata:
  labels: {app: load}
spec:
  containers:
    - name: main
      image: registry.k8s.io/pause:3.10
      resources:
        requests: {cpu: 10m, memory: 16Mi}
