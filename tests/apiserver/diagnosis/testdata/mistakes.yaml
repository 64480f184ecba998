# Ordinary mistakes. A comment above an object is its line in `apiserver why`, where "…" stands for any text.
apiVersion: v1
kind: ConfigMap
metadata: {name: options}
data: {shade: red}
---
# deployment/misspelled: 0 of 1 pods are ready: ImagePullBackOff: …web:no-such-version: not found
apiVersion: apps/v1
kind: Deployment
metadata: {name: misspelled}
spec:
  selector: {matchLabels: {app: misspelled}}
  template:
    metadata: {labels: {app: misspelled}}
    spec: {containers: [{name: main, image: "web:no-such-version"}]}
---
# deployment/crash: 0 of 2 pods are ready: CrashLoopBackOff: …; exit code 7
apiVersion: apps/v1
kind: Deployment
metadata: {name: crash}
spec:
  replicas: 2
  selector: {matchLabels: {app: crash}}
  template:
    metadata: {labels: {app: crash}}
    spec: {containers: [{name: main, image: "web:1", command: [sh, -c, exit 7]}]}
---
# pod/migrate: …CrashLoopBackOff: …; exit code 2
apiVersion: v1
kind: Pod
metadata: {name: migrate}
spec:
  containers: [{name: main, image: "web:1"}]
  initContainers: [{name: init, image: i, command: [sh, -c, exit 2]}]
---
# pod/wrong-key: CreateContainerConfigError: couldn't find key color in ConfigMap default/options
apiVersion: v1
kind: Pod
metadata: {name: wrong-key}
spec: {containers: [{name: main, image: "web:1", env: [{name: C, valueFrom: {configMapKeyRef: {name: options, key: color}}}]}]}
---
# pod/no-secret: CreateContainerConfigError: secret "password" not found
apiVersion: v1
kind: Pod
metadata: {name: no-secret}
spec: {containers: [{name: main, image: "web:1", envFrom: [{secretRef: {name: password}}]}]}
---
# pod/no-volume: ContainerCreating: MountVolume.SetUp failed …configmap "optoins" not found
apiVersion: v1
kind: Pod
metadata: {name: no-volume}
spec:
  containers: [{name: main, image: "web:1", volumeMounts: [{name: v, mountPath: /v}]}]
  volumes: [{name: v, configMap: {name: optoins}}]
---
# pod/probed: …Readiness probe errored …parsing "web": invalid syntax
apiVersion: v1
kind: Pod
metadata: {name: probed}
spec: {containers: [{name: main, image: "web:1", readinessProbe: {httpGet: {port: web}}}]}
---
# pod/never-started: …Startup probe errored …parsing "web": invalid syntax
apiVersion: v1
kind: Pod
metadata: {name: never-started}
spec: {containers: [{name: main, image: "web:1", startupProbe: {tcpSocket: {port: web}}}]}
---
# pod/gated: …readiness gate "example.com/lb"…
apiVersion: v1
kind: Pod
metadata: {name: gated}
spec:
  containers: [{name: main, image: "web:1"}]
  readinessGates: [{conditionType: example.com/lb}]
---
# pod/large: Pending: 0/2 nodes are available: 1 Insufficient memory, …
apiVersion: v1
kind: Pod
metadata: {name: large}
spec: {containers: [{name: main, image: "web:1", resources: {requests: {memory: 1Ti}}}]}
---
# pod/gpu: Pending: 0/2 nodes are available: 1 Insufficient nvidia.com/gpu, …
apiVersion: v1
kind: Pod
metadata: {name: gpu}
spec: {containers: [{name: main, image: "web:1", resources: {limits: {nvidia.com/gpu: 1}}}]}
---
# pod/picky: Pending: …didn't match Pod's node affinity/selector, …
apiVersion: v1
kind: Pod
metadata: {name: picky}
spec:
  containers: [{name: main, image: "web:1"}]
  nodeSelector: {disk: ssd}
---
# pod/intolerant: Pending: …untolerated taint…
apiVersion: v1
kind: Pod
metadata: {name: intolerant}
spec:
  containers: [{name: main, image: "web:1"}]
  nodeSelector: {kubernetes.io/hostname: node-1}
---
# pod/lonely: Pending: …didn't match pod affinity rules, …
apiVersion: v1
kind: Pod
metadata: {name: lonely}
spec:
  containers: [{name: main, image: "web:1"}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: nobody}}}]
---
# pod/spread: Pending: …topology spread constraints (missing required label), …
apiVersion: v1
kind: Pod
metadata: {name: spread}
spec:
  containers: [{name: main, image: "web:1"}]
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: rack, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}]
---
# pod/other-scheduler: Pending: no scheduler has tried to schedule it
apiVersion: v1
kind: Pod
metadata: {name: other-scheduler}
spec:
  containers: [{name: main, image: "web:1"}]
  schedulerName: volcano
---
# pod/held-back: SchedulingGated: …scheduling gates
apiVersion: v1
kind: Pod
metadata: {name: held-back}
spec:
  containers: [{name: main, image: "web:1"}]
  schedulingGates: [{name: example.com/quota}]
---
# pod/no-claim: Pending: …persistentvolumeclaim "dta" not found.
apiVersion: v1
kind: Pod
metadata: {name: no-claim}
spec:
  containers: [{name: main, image: "web:1"}]
  volumes: [{name: v, persistentVolumeClaim: {claimName: dta}}]
---
# deployment/host-port: 1 of 2 pods are ready: …didn't have free ports for the requested pod ports, …
apiVersion: apps/v1
kind: Deployment
metadata: {name: host-port}
spec:
  replicas: 2
  selector: {matchLabels: {app: host-port}}
  template:
    metadata: {labels: {app: host-port}}
    spec: {containers: [{name: main, image: "web:1", ports: [{containerPort: 80, hostPort: 80}]}]}
---
# deployment/no-account: 0 of 1 pods are ready: Error creating: …serviceaccount "robot" not found
apiVersion: apps/v1
kind: Deployment
metadata: {name: no-account}
spec:
  selector: {matchLabels: {app: no-account}}
  template:
    metadata: {labels: {app: no-account}}
    spec:
      containers: [{name: main, image: "web:1"}]
      serviceAccountName: robot
---
# deployment/no-priority: 0 of 1 pods are ready: Error creating: …no PriorityClass with name urgent was found
apiVersion: apps/v1
kind: Deployment
metadata: {name: no-priority}
spec:
  selector: {matchLabels: {app: no-priority}}
  template:
    metadata: {labels: {app: no-priority}}
    spec:
      containers: [{name: main, image: "web:1"}]
      priorityClassName: urgent
---
# deployment/no-runtime: 0 of 1 pods are ready: Error creating: …RuntimeClass "gvisor" not found
apiVersion: apps/v1
kind: Deployment
metadata: {name: no-runtime}
spec:
  selector: {matchLabels: {app: no-runtime}}
  template:
    metadata: {labels: {app: no-runtime}}
    spec:
      containers: [{name: main, image: "web:1"}]
      runtimeClassName: gvisor
---
# statefulset/ordered: 0 of 1 pods are ready: ImagePullBackOff: …
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ordered}
spec:
  selector: {matchLabels: {app: ordered}}
  template:
    metadata: {labels: {app: ordered}}
    spec: {containers: [{name: main, image: "db:404"}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: small}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: team, namespace: small}
spec: {hard: {pods: "0", count/jobs.batch: "0"}}
---
# deployment/extra -n small: 0 of 1 pods are ready: Error creating: …exceeded quota: team, …
apiVersion: apps/v1
kind: Deployment
metadata: {name: extra, namespace: small}
spec:
  selector: {matchLabels: {app: extra}}
  template:
    metadata: {labels: {app: extra}}
    spec: {containers: [{name: main, image: "web:1"}]}
---
# cronjob/report -n small: it cannot create Jobs: …exceeded quota: team, …
apiVersion: batch/v1
kind: CronJob
metadata: {name: report, namespace: small}
spec:
  schedule: "*/5 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template: {spec: {restartPolicy: Never, containers: [{name: main, image: i}]}}
---
apiVersion: v1
kind: Namespace
metadata: {name: limited}
---
apiVersion: v1
kind: LimitRange
metadata: {name: most, namespace: limited}
spec: {limits: [{type: Container, max: {cpu: 500m}}]}
---
# deployment/greedy -n limited: 0 of 1 pods are ready: Error creating: …maximum cpu usage per Container is 500m, but limit is 1
apiVersion: apps/v1
kind: Deployment
metadata: {name: greedy, namespace: limited}
spec:
  selector: {matchLabels: {app: greedy}}
  template:
    metadata: {labels: {app: greedy}}
    spec: {containers: [{name: main, image: "web:1", resources: {limits: {cpu: 1}}}]}
---
apiVersion: v1
kind: Namespace
metadata: {name: secure, labels: {pod-security.kubernetes.io/enforce: baseline, pod-security.kubernetes.io/warn: privileged}}
---
# deployment/spy -n secure: 0 of 1 pods are ready: Error creating: …violates PodSecurity "baseline:latest": host namespaces (hostPID=true)
apiVersion: apps/v1
kind: Deployment
metadata: {name: spy, namespace: secure}
spec:
  selector: {matchLabels: {app: spy}}
  template:
    metadata: {labels: {app: spy}}
    spec:
      containers: [{name: main, image: "web:1"}]
      hostPID: true
---
# warning: validatingwebhookconfiguration/gate: …service "gate"…not found
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: gate}
webhooks:
- name: gate.example.com
  clientConfig: {service: {namespace: default, name: gate}}
  rules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  objectSelector: {matchLabels: {app: guarded}}
  admissionReviewVersions: [v1]
  sideEffects: None
---
# deployment/guarded: 0 of 1 pods are ready: Error creating: …failed calling webhook "gate.example.com": …service "gate" not found
apiVersion: apps/v1
kind: Deployment
metadata: {name: guarded}
spec:
  selector: {matchLabels: {app: guarded}}
  template:
    metadata: {labels: {app: guarded}}
    spec: {containers: [{name: main, image: "web:1"}]}
---
# job/import: failed: Job has reached the specified backoff limit: exit code 1
apiVersion: batch/v1
kind: Job
metadata: {name: import}
spec:
  backoffLimit: 0
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: i, command: [sh, -c, exit 1]}]}}
---
# job/slow: failed: Job was active longer than specified deadline
apiVersion: batch/v1
kind: Job
metadata: {name: slow}
spec:
  activeDeadlineSeconds: 10
  template: {spec: {restartPolicy: Never, containers: [{name: main, image: i, command: [sleep, "60"]}]}}
---
# cronjob/failing: job/failing-…: failed: …exit code 4
apiVersion: batch/v1
kind: CronJob
metadata: {name: failing}
spec:
  schedule: "*/5 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template: {spec: {restartPolicy: Never, containers: [{name: main, image: i, command: [sh, -c, exit 4]}]}}
---
# cronjob/stuck: job/stuck-…: not complete: …
apiVersion: batch/v1
kind: CronJob
metadata: {name: stuck}
spec:
  schedule: "*/5 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0
      template: {spec: {restartPolicy: Never, containers: [{name: main, image: "web:404"}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sound}
spec:
  selector: {matchLabels: {app: sound}}
  template:
    metadata: {labels: {app: sound}}
    spec: {containers: [{name: main, image: "web:1", ports: [{name: http, containerPort: 8080}]}]}
---
# service/typo: it selects no pod: no pod has the labels app=suond
apiVersion: v1
kind: Service
metadata: {name: typo}
spec: {selector: {app: suond}, ports: [{port: 80}]}
---
# service/named: its port 80 has no endpoints: no pod has a port "web"
apiVersion: v1
kind: Service
metadata: {name: named}
spec: {selector: {app: sound}, ports: [{port: 80, targetPort: web}]}
---
apiVersion: v1
kind: Service
metadata: {name: sound}
spec: {selector: {app: sound}, ports: [{port: 80, targetPort: http}]}
---
# ingress/lost: a backend is missing: service "suond" not found
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: lost}
spec: {defaultBackend: {service: {name: suond, port: {number: 80}}}}
---
# ingress/wrong-port: a backend is missing: service "sound" has no port 8080
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wrong-port}
spec: {defaultBackend: {service: {name: sound, port: {number: 8080}}}}
---
# unknown: ingress/classless: it has no address: no ingress controller has reported on it, and it has no class
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: classless}
spec: {defaultBackend: {service: {name: sound, port: {number: 80}}}}
---
# horizontalpodautoscaler/lost: its target is missing: deployment "suond" not found
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: lost}
spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: suond}}
---
# horizontalpodautoscaler/sound: it cannot scale: …missing request for cpu …
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: sound}
spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: sound}}
---
# warning: poddisruptionbudget/typo: it selects no pod: no pod has the labels app=suond
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: typo}
spec: {minAvailable: 1, selector: {matchLabels: {app: suond}}}
---
# persistentvolumeclaim/static: …persistentvolume "dsik"…
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: static}
spec: {accessModes: [ReadWriteOnce], storageClassName: "", volumeName: dsik, resources: {requests: {storage: 1Gi}}}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: caches.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: caches, kind: Cache}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
# unknown: cache/ignored: it has no status: no controller has reported on it
apiVersion: example.com/v1
kind: Cache
metadata: {name: ignored}
---
# cache/stalled: Stalled: size must be odd
apiVersion: example.com/v1
kind: Cache
metadata: {name: stalled}
status: {conditions: [{type: Stalled, status: "True", reason: InvalidSize, message: size must be odd}]}
---
# The test prepares the objects below, because one manifest cannot bring them into their state.
# deployment/paused: its rollout is paused
apiVersion: apps/v1
kind: Deployment
metadata: {name: paused}
spec:
  paused: true
  selector: {matchLabels: {app: paused}}
  template:
    metadata: {labels: {app: paused}}
    spec: {containers: [{name: main, image: "web:2"}]}
---
# deployment/upgraded: its rollout is not finished: ImagePullBackOff: …
apiVersion: apps/v1
kind: Deployment
metadata: {name: upgraded}
spec:
  selector: {matchLabels: {app: upgraded}}
  template:
    metadata: {labels: {app: upgraded}}
    spec: {containers: [{name: main, image: "web:404"}]}
---
# configmap/kept: it is being deleted: finalizers remain: example.com/backup
apiVersion: v1
kind: ConfigMap
metadata: {name: kept, finalizers: [example.com/backup]}
---
# namespace/old: it is being deleted: secret/token has the finalizers example.com/revoke
apiVersion: v1
kind: Namespace
metadata: {name: old}
---
# secret/token -n old: it is being deleted: finalizers remain: example.com/revoke
apiVersion: v1
kind: Secret
metadata: {name: token, namespace: old, finalizers: [example.com/revoke]}
---
# cache/owner: not Ready: waiting for pods: pod/of-cache: ImagePullBackOff: …
apiVersion: example.com/v1
kind: Cache
metadata: {name: owner}
status: {conditions: [{type: Ready, status: "False", message: waiting for pods}]}
---
# pod/of-cache: ImagePullBackOff: …
apiVersion: v1
kind: Pod
metadata: {name: of-cache}
spec: {containers: [{name: main, image: "cache:404"}]}
