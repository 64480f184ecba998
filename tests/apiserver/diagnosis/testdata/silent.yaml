# Mistakes that no status shows, or whose object disappears. A comment with a verdict is a finding of `apiserver try`.
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: main, image: "web:1", ports: [{name: http, containerPort: 80}]}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec: {containers: [{name: main, image: "web:1"}]}
---
# not ready: service/udp: its port 80 has no endpoints: no pod has a UDP port "http"
{apiVersion: v1, kind: Service, metadata: {name: udp}, spec: {selector: {app: web}, ports: [{port: 80, targetPort: http, protocol: UDP}]}}
---
# warning: service/idle: its port 80 has no endpoints: no pod has a port "http"
{apiVersion: v1, kind: Service, metadata: {name: idle}, spec: {selector: {app: idle}, ports: [{port: 80, targetPort: http}]}}
---
# warning: service/bare: it has no endpoints: it has neither a selector nor an EndpointSlice
{apiVersion: v1, kind: Service, metadata: {name: bare}, spec: {ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: external}, spec: {ports: [{port: 80}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: external-1, labels: {kubernetes.io/service-name: external}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1]}]
---
# warning: networkpolicy/typo: it selects no pod: no pod has the labels app=wbe; did you mean app=web?
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: typo}, spec: {podSelector: {matchLabels: {app: wbe}}}}
---
# warning: networkpolicy/key: it selects no pod: no pod has the labels k8s-app=idle; did you mean app=idle?
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: key}, spec: {podSelector: {matchLabels: {k8s-app: idle}}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: idle}, spec: {podSelector: {matchLabels: {app: idle}}}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: on-demand}, spec: {podSelector: {matchLabels: {app: worker}}}}
---
# not ready: horizontalpodautoscaler/web: it cannot scale: …
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 2
  metrics:
  - type: ContainerResource
    containerResource: {name: cpu, container: mian, target: {type: Utilization, averageUtilization: 50}}
---
# not ready: job/migrate: failed: …exit code 3
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 60
  template:
    spec: {restartPolicy: Never, containers: [{name: main, image: "web:1", command: [sh, -c, exit 3]}]}
---
# not ready: pod/pinned: it was deleted: …
{apiVersion: v1, kind: Pod, metadata: {name: pinned}, spec: {nodeName: ndoe-0, containers: [{name: main, image: "web:1"}]}}
---
# The test routes this Service with --service.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: routed}
webhooks:
- name: routed.example.com
  admissionReviewVersions: [v1]
  sideEffects: None
  clientConfig: {service: {namespace: default, name: guard}}
