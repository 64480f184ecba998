# Correct manifests whose references have no target, or only seem to have none.
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
binaryData: {logo: eA==}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: robot}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: read, namespace: kube-system}
roleRef: {kind: Role, name: extension-apiserver-authentication-reader}
subjects:
- {kind: User, name: alice}
- {kind: Group, name: developers}
- {kind: ServiceAccount, name: robot, namespace: default}
- {kind: ServiceAccount, name: horizontal-pod-autoscaler}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: view}
roleRef: {kind: ClusterRole, name: view}
subjects: [{kind: ServiceAccount, name: robot}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: backup}
spec:
  schedule: "0 3 * * *"
  suspend: true
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          priorityClassName: system-cluster-critical
          containers:
          - name: c
            image: i
            env: [{name: LEVEL, valueFrom: {configMapKeyRef: {name: settings, key: level, optional: true}}}]
            envFrom: [{secretRef: {name: overrides, optional: true}}]
          volumes:
          - {name: a, configMap: {name: settings, items: [{key: logo, path: logo}]}}
          - {name: b, persistentVolumeClaim: {claimName: data-db-0}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 0
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers: [{name: c, image: i, ports: [{containerPort: 5432}]}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], storageClassName: "", resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{name: placeholder, port: 1234}]}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], storageClassName: manual, capacity: {storage: 1Gi}, hostPath: {path: /disk}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], storageClassName: manual, resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: declares-no-port, image: i}]}}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web}
spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}
---
apiVersion: v1
kind: Service
metadata: {name: legacy}
spec: {type: ExternalName, externalName: legacy.example.com, ports: [{port: 80}]}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: alb}
spec: {controller: ingress.k8s.aws/alb}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, annotations: {cert-manager.io/cluster-issuer: letsencrypt}}
spec:
  ingressClassName: alb
  tls: [{secretName: shop-tls}, {hosts: [default.example.com]}]
  defaultBackend: {service: {name: legacy, port: {number: 443}}}
  rules:
  - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: redirect, port: {name: use-annotation}}}}]}
---
{apiVersion: v1, kind: Secret, metadata: {name: registry}, type: kubernetes.io/dockercfg, stringData: {.dockercfg: "{}"}}
---
{apiVersion: v1, kind: Secret, metadata: {name: opaque-tls}, stringData: {tls.crt: c, tls.key: k}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: legacy}
spec:
  ingressClassName: alb
  tls: [{secretName: opaque-tls}]
  defaultBackend: {service: {name: web, port: {number: 80}}}
---
apiVersion: v1
kind: Pod
metadata: {name: manager, labels: {app: manager}}
spec:
  imagePullSecrets: [{name: registry}]
  containers:
  - name: manager
    image: i
    args: ["--health-probe-bind-address=:8081", "--metrics-bind-address=0.0.0.0:8443"]
    ports: [{name: webhook, containerPort: 9443}]
    startupProbe: {tcpSocket: {port: webhook}}
    readinessProbe: {httpGet: {port: 8081}}
    livenessProbe: {httpGet: {port: 15021}}
  - {name: proxy, image: i, ports: [{containerPort: 15021}], livenessProbe: {tcpSocket: {host: 192.0.2.1, port: 53}}}
---
{apiVersion: v1, kind: Service, metadata: {name: metrics}, spec: {selector: {app: manager}, ports: [{port: 8443}]}}
