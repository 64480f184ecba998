# Its CRD belongs to the Prometheus operator. An exploration needs neither, and ignores this object.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {name: controller-manager, namespace: system}
spec:
  selector:
    matchLabels: {control-plane: controller-manager}
  endpoints:
    - {port: metrics}
