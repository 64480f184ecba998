# Valid manifests from which scenarios start, besides those in tests/compatibility/objects.jsonl. Each kind has a list of them.
# A `status` is also what the scenario first writes to the subresource.

Pod:
  - spec: &pod
      containers: [{name: a, image: nginx}]
      volumes: [{name: a, persistentVolumeClaim: {claimName: a}}]
  - spec:
      nodeName: a
      initContainers: [{name: b, image: nginx, restartPolicy: Always, resources: {requests: {cpu: 100m}}}]
      containers: [{name: a, image: nginx, resources: {requests: {cpu: 100m, memory: 1Mi}, limits: {cpu: "2", memory: 2Gi}}}]
      volumes: [{name: a, emptyDir: {}}]
    status: {phase: Running, containerStatuses: [{name: a, state: {running: {}}, resources: {requests: {cpu: 100m}}}]}
  - spec:
      schedulingGates: [{name: a}, {name: b}]
      nodeSelector: {a: a}
      tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 5}]
      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}
      containers: [{name: a, image: nginx}]
  - spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      activeDeadlineSeconds: 5
      resourceClaims: [{name: a, resourceClaimTemplateName: a}]
      containers: [{name: a, image: nginx, resources: {claims: [{name: a}], limits: {cpu: "1", memory: 1Gi}}}]
    status: {phase: Failed, containerStatuses: [{name: a, state: {terminated: {exitCode: 1}}}]}
  - spec: {<<: *pod, os: {name: windows}}
  - spec:
      containers: [{name: a, image: nginx, securityContext: {capabilities: {drop: [ALL]}}, env: [{name: a, value: a}]}]
      volumes: [{name: a, projected: {sources: [{configMap: {name: a}}, {downwardAPI: {}}]}}]
  - spec: {<<: *pod, hostNetwork: true, resources: {limits: {cpu: "4"}}}
PodTemplate:
  - template: &template {metadata: {labels: {a: a}}, spec: *pod}
ReplicationController:
  - spec: {replicas: 2, selector: {a: a}, template: *template}
    status: &replicas {replicas: 5, readyReplicas: 3, availableReplicas: 2}
ReplicaSet:
  - {spec: &workload {selector: {matchLabels: {a: a}}, template: *template}, status: *replicas}
Deployment:
  - {spec: {<<: *workload, strategy: {type: Recreate}}, status: *replicas}
  - spec: {<<: *workload, replicas: 2, strategy: {rollingUpdate: {maxSurge: 1}}}
DaemonSet:
  - spec: {<<: *workload, updateStrategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}}
  - spec: {<<: *workload, updateStrategy: {type: OnDelete}}
StatefulSet:
  - {spec: *workload, status: *replicas}
  - spec: {<<: *workload, updateStrategy: {type: OnDelete}}
Job:
  - spec: &job
      template: {spec: {<<: *pod, restartPolicy: Never}}
    status: {startTime: "2020-01-01T00:00:00Z", active: 2, ready: 1}
  - spec: &indexed {<<: *job, completionMode: Indexed, completions: 3, parallelism: 3, backoffLimitPerIndex: 1}
    status:
      startTime: "2020-01-01T00:00:00Z"
      completionTime: "2024-02-29T12:30:00Z"
      conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]
  - spec: {<<: *job, suspend: true}
  - spec: {manualSelector: true, selector: {matchLabels: {a: a}}, template: {metadata: {labels: {a: a}}, spec: {<<: *pod, restartPolicy: OnFailure}}}
    status: {startTime: "2020-01-01T00:00:00Z", conditions: [{type: FailureTarget, status: "True"}, {type: Failed, status: "True"}]}
CronJob:
  - spec: {schedule: "@hourly", jobTemplate: {spec: *indexed}}
Service:
  - spec: {type: NodePort, ports: &ports [{name: a, port: 80}]}
  - spec: {type: NodePort, clusterIP: 10.96.0.20, ports: [{name: a, port: 80, nodePort: 30020}]}
  - spec: {type: LoadBalancer, ports: *ports}
    status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}
  - spec: {type: LoadBalancer, externalTrafficPolicy: Local, ports: [{name: a, port: 53}, {name: b, port: 53, protocol: UDP}]}
  - spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, ipFamilyPolicy: PreferDualStack, ports: *ports}
  - spec: {type: ExternalName, externalName: a.example.com}
  - spec: {clusterIP: None}
  - spec: {clusterIP: None, selector: {a: a}, ports: *ports}
  - spec: {clusterIP: "", sessionAffinity: ClientIP, ports: *ports}
Secret:
  - {type: kubernetes.io/tls, data: {tls.crt: YQ==, tls.key: YQ==}}
  - {type: kubernetes.io/dockerconfigjson, data: {.dockerconfigjson: e30=}, immutable: true}
  - {type: kubernetes.io/service-account-token, metadata: {annotations: {kubernetes.io/service-account.name: a}}}
ConfigMap:
  - {data: {a: a}, binaryData: {b: YQ==}, immutable: true}
Node:
  - spec: {podCIDR: 10.200.0.0/16, providerID: a, taints: [{key: a, effect: NoSchedule}]}
    status: {capacity: {cpu: "2"}, addresses: [{type: InternalIP, address: 10.0.0.1}]}
PersistentVolume:
  - spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], csi: {driver: a.example.com, volumeHandle: a}}
    status: {phase: Bound}
  - spec:
      capacity: {storage: 1Gi}
      accessModes: [ReadWriteOnce]
      local: {path: /a}
      nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/os, operator: In, values: [a]}]}]}}
PersistentVolumeClaim:
  - spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, volumeName: a, storageClassName: a}
    status: {phase: Bound, capacity: {storage: 1Gi}}
ResourceQuota:
  - spec: {hard: {pods: "1"}, scopes: [BestEffort]}
Event:
  - {apiVersion: v1, involvedObject: {kind: Pod, name: a, namespace: differential}}
  - apiVersion: v1
    involvedObject: {kind: Pod, name: a, namespace: differential}
    eventTime: "2020-01-01T00:00:00.000001Z"
    reportingComponent: example.com/a
    reportingInstance: a
    action: a
    reason: a
HorizontalPodAutoscaler:
  - apiVersion: autoscaling/v2
    spec:
      scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}
      maxReplicas: 5
      behavior: {scaleUp: {policies: [{type: Pods, value: 1, periodSeconds: 5}]}}
      metrics: [{type: Object, object: {describedObject: {kind: Service, name: a}, metric: {name: a}, target: {type: Value, value: "1"}}}]
EndpointSlice:
  - {addressType: IPv6, endpoints: [{addresses: ["2001:db8::1"]}]}
  - {addressType: FQDN, endpoints: [{addresses: [a.example.com]}]}
ValidatingAdmissionPolicy:
  - spec:
      paramKind: {apiVersion: v1, kind: ConfigMap}
      matchConstraints: {resourceRules: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [UPDATE]}]}
      variables: [{name: a, expression: "true"}]
      validations: [{expression: variables.a}]
FlowSchema:
  - spec:
      priorityLevelConfiguration: {name: a}
      rules: [{subjects: [{kind: User, user: {name: a}}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/a]}]}]
PriorityLevelConfiguration:
  - spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
ResourceClaim:
  - spec: {devices: {requests: [{name: a, exactly: {deviceClassName: a}}]}}
    status: {allocation: {devices: {results: [{request: a, driver: a.example.com, pool: a, device: a}]}}}
  - spec: {devices: {requests: [{name: a, firstAvailable: [{name: b, deviceClassName: a}]}]}}
    status:
      allocation: {devices: {results: [{request: a/b, driver: a.example.com, pool: a, device: a}]}}
      devices: [{driver: a.example.com, pool: a, device: a}]
ResourceSlice:
  - spec: {driver: a.example.com, allNodes: true, pool: {name: a, resourceSliceCount: 1}, devices: [{name: a, attributes: {a: {int: 1}}}]}
TokenRequest:
  - spec: {audiences: [a]}
  - spec: {boundObjectRef: {apiVersion: v1, kind: Secret, name: a}}
CustomResourceDefinition:
  - spec:
      scope: Cluster
      names: {plural: things, kind: Thing}
      versions:
        - name: v1
          served: true
          storage: true
          schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {a: {type: string}}}}}}
          subresources: {status: {}, scale: {specReplicasPath: .spec.a, statusReplicasPath: .status.a}}
          additionalPrinterColumns: [{name: a, type: string, jsonPath: .spec.a}]
Eviction:
  - {}
  - deleteOptions: {gracePeriodSeconds: 5}
