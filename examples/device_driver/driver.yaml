# Runs the driver on every node. The paths are those of every Kubernetes cluster: on the real nodes of `apiserver up`, they lead to
# the directories of the pod's own node. With `--runtime process`, the host's binaries stand in for the image.
apiVersion: v1
kind: ServiceAccount
metadata: {name: gpu-driver, namespace: kube-system}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: gpu-driver}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [get]}
- {apiGroups: [resource.k8s.io], resources: [resourceclaims], verbs: [get]}
- {apiGroups: [resource.k8s.io], resources: [resourceslices], verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: gpu-driver}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: gpu-driver}
subjects:
- {kind: ServiceAccount, name: gpu-driver, namespace: kube-system}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: gpu-driver, namespace: kube-system}
spec:
  selector: {matchLabels: {app: gpu-driver}}
  template:
    metadata: {labels: {app: gpu-driver}}
    spec:
      serviceAccountName: gpu-driver
      containers:
      - name: driver
        image: python
        command: [python, driver.py, $(NODE), /var/lib/kubelet, /var/run/cdi]
        workingDir: /driver
        env:
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        volumeMounts:
        - {name: source, mountPath: /driver}
        - {name: sockets, mountPath: /var/lib/kubelet/plugins_registry}
        - {name: cdi, mountPath: /var/run/cdi}
      volumes:
      - {name: source, configMap: {name: gpu-driver}}
      - {name: sockets, hostPath: {path: /var/lib/kubelet/plugins_registry}}
      - {name: cdi, hostPath: {path: /var/run/cdi, type: DirectoryOrCreate}}
