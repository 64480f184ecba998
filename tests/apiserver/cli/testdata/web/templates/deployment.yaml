apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      terminationGracePeriodSeconds: 1  # httpd is process 1, which ignores SIGTERM
      containers:
      - name: web
        image: {{ .Values.image }}
        imagePullPolicy: Never
        command: [httpd, {{ .Values.foregroundFlag | quote }}, -p, "8080", -h, /]
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 1
