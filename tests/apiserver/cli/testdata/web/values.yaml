# With these values, the chart is correct.
image: busybox:1
hasService: true
selector: web
targetPort: 8080
foregroundFlag: -f
testScript: wget -O - http://web.$NAMESPACE.svc.cluster.local/etc/hostname
