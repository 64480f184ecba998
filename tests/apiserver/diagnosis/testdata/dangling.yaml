# Each comment is a warning that the object below it must get.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {level: info}
---
# warning: rolebinding/read: dangling reference in roleRef: role "raeder" not found
# warning: rolebinding/read: dangling reference in subjects: serviceaccount "robot" not found
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: read}
roleRef: {kind: Role, name: raeder}
subjects: [{kind: ServiceAccount, name: robot}]
---
# warning: clusterrolebinding/look: dangling reference in roleRef: clusterrole "veiw" not found
# warning: clusterrolebinding/look: dangling reference in subjects: serviceaccount "default" in namespace "ci" not found
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: look}
roleRef: {kind: ClusterRole, name: veiw}
subjects: [{kind: ServiceAccount, name: default, namespace: ci}]
---
# warning: cronjob/nightly: dangling reference in configMapKeyRef: configmap "settings" has no key "levle"
# warning: cronjob/nightly: dangling reference in secretRef: secret "db" not found
# warning: cronjob/nightly: dangling reference in configMap: configmap "settings" has no key "file"
# warning: cronjob/nightly: dangling reference in claimName: persistentvolumeclaim "backups" not found
# warning: cronjob/nightly: dangling reference in serviceAccountName: serviceaccount "backup" not found
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly}
spec:
  schedule: "0 3 * * *"
  suspend: true
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          serviceAccountName: backup
          containers:
          - name: c
            image: i
            env: [{name: LEVEL, valueFrom: {configMapKeyRef: {name: settings, key: levle}}}]
            envFrom: [{secretRef: {name: db}}]
          volumes:
          - {name: a, projected: {sources: [{configMap: {name: settings, items: [{key: file, path: f}]}}]}}
          - {name: b, persistentVolumeClaim: {claimName: backups}}
          - {name: c, secret: {secretName: db}}
---
# warning: deployment/idle: dangling reference in priorityClassName: priority class "high" not found
# warning: deployment/idle: dangling reference in runtimeClassName: runtime class "gvisor" not found
# warning: deployment/idle: dangling reference in resourceClaimTemplateName: resourceclaimtemplate "gpus" not found
apiVersion: apps/v1
kind: Deployment
metadata: {name: idle}
spec:
  replicas: 0
  selector: {matchLabels: {app: idle}}
  template:
    metadata: {labels: {app: idle}}
    spec:
      priorityClassName: high
      runtimeClassName: gvisor
      resourceClaims: [{name: gpu, resourceClaimTemplateName: gpus}]
      containers: [{name: c, image: i, ports: [{containerPort: 9000}]}]
---
# warning: service/idle: its port 80 may have the wrong targetPort: no container declares port 80, only 9000
apiVersion: v1
kind: Service
metadata: {name: idle}
spec: {selector: {app: idle}, ports: [{port: 80}]}
---
# warning: statefulset/db: dangling reference in imagePullSecrets: secret "registry" not found
# warning: statefulset/db: dangling reference in serviceName: service "bd" not found
# warning: statefulset/db: dangling reference in storageClassName: storage class "fsat" not found
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: bd
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      imagePullSecrets: [{name: registry}]
      containers: [{name: c, image: i, ports: [{containerPort: 5432}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], storageClassName: fsat, resources: {requests: {storage: 1Gi}}}
---
# warning: service/db: its port 5432 may have the wrong targetPort: no container declares port 5423, only 5432
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432, targetPort: 5423}]}
---
# warning: poddisruptionbudget/db: it allows no eviction: 1 of 1 pods must stay available, which blocks node drains
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec: {maxUnavailable: 0, selector: {matchLabels: {app: db}}}
---
# warning: daemonset/agent: it fits no node: no node has the labels disk=sdd
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: agent}
spec:
  selector: {matchLabels: {app: agent}}
  template: {metadata: {labels: {app: agent}}, spec: {nodeSelector: {disk: sdd}, containers: [{name: c, image: i}]}}
---
# warning: persistentvolumeclaim/copy: dangling reference in dataSource: persistentvolumeclaim "original" not found
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: copy}
spec:
  accessModes: [ReadWriteOnce]
  dataSource: {kind: PersistentVolumeClaim, name: original}
  resources: {requests: {storage: 1Gi}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: nginx}
spec: {controller: k8s.io/ingress-nginx}
---
# warning: ingress/shop: dangling reference in ingressClassName: ingress class "ngnix" not found
# warning: ingress/shop: dangling reference in tls: secret "shop-tls" not found
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  ingressClassName: ngnix
  tls: [{secretName: shop-tls}]
  defaultBackend: {service: {name: db, port: {number: 5432}}}
---
# warning: validatingwebhookconfiguration/guard: dangling reference in service: service "db" in namespace "default" has no port 443
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard}
webhooks:
- name: guard.example.com
  clientConfig: {service: {namespace: default, name: db}}
  admissionReviewVersions: [v1]
  sideEffects: None
---
# warning: validatingadmissionpolicybinding/tags: dangling reference in policyName: validatingadmissionpolicy "tgas" not found
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: tags}
spec: {policyName: tgas, validationActions: [Deny]}
---
# warning: resourceclaimtemplate/gpu: dangling reference in deviceClassName: device class "gpu.example.com" not found
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: gpu}
spec: {spec: {devices: {requests: [{name: gpu, firstAvailable: [{name: a, deviceClassName: gpu.example.com}]}]}}}
---
{apiVersion: v1, kind: Secret, metadata: {name: opaque}, stringData: {tls.crt: c, key: k, .dockerconfigjson: "{}"}}
---
# warning: serviceaccount/puller: dangling reference in imagePullSecrets: secret "opaque" has the type Opaque, not kubernetes.io/dockerconfigjson
{apiVersion: v1, kind: ServiceAccount, metadata: {name: puller}, imagePullSecrets: [{name: opaque}]}
---
# warning: ingress/keyless: dangling reference in tls: secret "opaque" has no key "tls.key"
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: keyless}
spec:
  ingressClassName: nginx
  tls: [{secretName: opaque}]
  defaultBackend: {service: {name: db, port: {number: 5432}}}
---
# warning: deployment/api: dangling reference in imagePullSecrets: secret "opaque" has the type Opaque, not kubernetes.io/dockerconfigjson
# warning: deployment/api: the readinessProbe of container "c" may have the wrong port: no container declares port 80, only 8080, 9090
# warning: deployment/api: the livenessProbe of container "c" cannot run: the container has no port "admin"
# warning: deployment/api: the preStop of container "c" cannot run: the container has no port "htpp"
apiVersion: apps/v1
kind: Deployment
metadata: {name: api}
spec:
  replicas: 2
  selector: {matchLabels: {app: api}}
  template:
    metadata: {labels: {app: api, tier: backend}}
    spec:
      imagePullSecrets: [{name: opaque}]
      containers:
      - name: c
        image: i
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {grpc: {port: 80}}
        livenessProbe: {httpGet: {port: admin}}
        lifecycle: {preStop: {httpGet: {port: htpp}}}
      - {name: sidecar, image: i, ports: [{name: admin, containerPort: 9090}]}
---
# warning: deployment/standby: the startupProbe of container "c" cannot run: the container has no port "http"
apiVersion: apps/v1
kind: Deployment
metadata: {name: standby}
spec:
  replicas: 0
  selector: {matchLabels: {app: standby}}
  template:
    metadata: {labels: {app: standby}}
    spec: {containers: [{name: c, image: i, startupProbe: {tcpSocket: {port: http}}}]}
---
# warning: poddisruptionbudget/api: its pods cannot be evicted: poddisruptionbudget/backend also selects them, which blocks node drains
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: api}, spec: {minAvailable: 1, selector: {matchLabels: {app: api}}}}
---
# warning: poddisruptionbudget/backend: its pods cannot be evicted: poddisruptionbudget/api also selects them, which blocks node drains
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: backend}, spec: {minAvailable: 1, selector: {matchLabels: {tier: backend}}}}
