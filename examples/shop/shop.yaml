# A shop with three services: `web` (the page), `prices` (the price list) and `orders` (stored on a volume).
apiVersion: v1
kind: ConfigMap
metadata: {name: prices}
data:
  prices: |
    apple 1.20
    pear 1.50
    plum 0.80
---
apiVersion: v1
kind: Service
metadata: {name: prices}
spec:
  selector: {app: prices}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prices}
spec:
  replicas: 2
  selector: {matchLabels: {app: prices}}
  template:
    metadata: {labels: {app: prices}}
    spec:
      containers:
        - name: prices
          image: localhost/shop:1
          command: [python3, /shop/prices.py]
          readinessProbe: {httpGet: {port: 80}, periodSeconds: 1}
          lifecycle: {preStop: {sleep: {seconds: 2}}}
          volumeMounts: [{name: prices, mountPath: /etc/prices}]
      volumes: [{name: prices, configMap: {name: prices}}]
---
apiVersion: v1
kind: Service
metadata: {name: orders}
spec:
  selector: {app: orders}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: orders}
spec:
  serviceName: orders
  selector: {matchLabels: {app: orders}}
  template:
    metadata: {labels: {app: orders}}
    spec:
      containers:
        - name: orders
          image: localhost/shop:1
          command: [python3, /shop/orders.py]
          readinessProbe: {httpGet: {port: 80}, periodSeconds: 1}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
        - name: web
          image: localhost/shop:1
          command: [python3, /shop/web.py]
          env: [{name: VERSION, value: "1"}]
          readinessProbe: {httpGet: {path: /ready, port: 80}, periodSeconds: 1}
          # The server runs for two more seconds, until the Services no longer send requests to this pod.
          lifecycle: {preStop: {sleep: {seconds: 2}}}
