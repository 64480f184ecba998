apiVersion: v1
kind: Secret
metadata:
  name: site
  labels:
    app.kubernetes.io/managed-by: site-operator
stringData:
  password: example
