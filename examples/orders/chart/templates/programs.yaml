apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  annotations: {helm.sh/hook: post-install}
spec:
  template:
    metadata:
      labels: {app: migrate, db-client: "true"}
    spec:
      restartPolicy: Never
      containers:
      - name: migrate
        image: {{ .Values.image }}
        args: [migrate]
        env: [{name: DB_HOST, value: db}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker}
spec:
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker, db-client: "true"}
    spec:
      containers:
      - name: worker
        image: {{ .Values.image }}
        args: [worker]
        env: [{name: DB_HOST, value: db}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web, db-client: "true"}
    spec:
      containers:
      - name: web
        image: {{ .Values.image }}
        args: [web]
        env: [{name: DB_HOST, value: db}]
        ports: [{name: http, containerPort: 8080}]
        readinessProbe:
          tcpSocket: {port: http}
        lifecycle:
          preStop:  # the server exits at once on SIGTERM, so its requests must have ended by then
            exec: {command: [sleep, "2"]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec:
  selector: {app: web}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - http:
      paths:
      - path: /orders
        pathType: Prefix
        backend:
          service:
            name: web
            port: {number: 80}
