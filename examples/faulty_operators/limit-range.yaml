apiVersion: v1
kind: LimitRange
metadata:
  name: defaults
  namespace: default
spec:
  limits:
    - type: Container
      defaultRequest: {memory: 64Mi}
      default: {memory: 256Mi}
