# A running pod of a web service with a sidecar. It has about 5 KB in JSON, with its defaults and managedFields.
apiVersion: v1
kind: Pod
metadata:
  name: checkout
  labels:
    app.kubernetes.io/name: checkout
    app.kubernetes.io/part-of: shop
    app.kubernetes.io/version: 2.14.1
    pod-template-hash: 7c9d5b6f48
  annotations:
    prometheus.io/scrape: "true"
    prometheus.io/port: "9102"
spec:
  nodeName: node-17
  containers:
    - name: checkout
      image: registry.example.com/shop/checkout:2.14.1
      ports: [{name: http, containerPort: 8080}]
      env:
        - {name: DATABASE_HOST, value: orders.shop.svc.cluster.local}
        - {name: LOG_LEVEL, value: info}
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
      resources:
        requests: {cpu: 250m, memory: 256Mi}
        limits: {memory: 512Mi}
      readinessProbe:
        httpGet: {path: /ready, port: http}
    - name: proxy
      image: registry.example.com/mesh/proxy:1.31.0
status:
  phase: Running
  hostIP: 10.0.3.17
  podIP: 10.244.17.42
  startTime: "2026-01-12T08:15:02Z"
  conditions:
    - {type: Ready, status: "True", lastTransitionTime: "2026-01-12T08:15:11Z"}
    - {type: PodScheduled, status: "True", lastTransitionTime: "2026-01-12T08:15:02Z"}
  containerStatuses:
    - name: checkout
      image: registry.example.com/shop/checkout:2.14.1
      imageID: ""
      ready: true
      restartCount: 0
      state: {running: {startedAt: "2026-01-12T08:15:06Z"}}
    - name: proxy
      image: registry.example.com/mesh/proxy:1.31.0
      imageID: ""
      ready: true
      restartCount: 0
      state: {running: {startedAt: "2026-01-12T08:15:07Z"}}
