# Valid objects that together have every field of features/gates.py. Each is created, and its status is then patched.
# A version of Kubernetes drops the fields that it does not know.
- kind: Pod
  spec:
    os: {name: linux}
    hostUsers: true
    hostnameOverride: h
    resources: {limits: {cpu: 1}}
    evictionResponders: [{name: example.com/a, priority: 1}]
    schedulingGroup: {podGroupName: a}
    workloadRef: {name: a, podGroup: a}
    securityContext: {seLinuxChangePolicy: Recursive, supplementalGroupsPolicy: Strict}
    topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: k, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: b}}, matchLabelKeys: [c]}
    resourceClaims: [{name: a, resourceClaimName: a}]
    containers:
    - name: c
      image: i
      restartPolicy: Never
      restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
      lifecycle: {stopSignal: SIGINT}
      env: [{name: A, valueFrom: {fileKeyRef: {volumeName: empty, path: p, key: k}}}]
      livenessProbe: {grpc: {port: 80, mode: TLS}}
      readinessProbe: {httpGet: {port: 80, protocol: HTTP2}}
      volumeMounts: [{name: empty, mountPath: /e, bindMountOptions: [noexec]}, {name: image, mountPath: /i}]
      resources: {limits: {example.com/gpu: 1}}
    volumes:
    - {name: empty, emptyDir: {mode: 448}}
    - {name: image, image: {reference: "r:1"}}
    - {name: config, configMap: {name: a, defaultUser: 1, items: [{key: a, path: a, user: 1}]}}
    - name: projected
      projected:
        sources:
        - clusterTrustBundle: {name: b, path: b, user: 1}
        - podCertificate: {signerName: example.com/s, keyType: ED25519, credentialBundlePath: c}
        - secret: {name: a, items: [{key: a, path: a, user: 1}]}
  status:
    resources: {limits: {cpu: 1}}
    allocatedResources: {cpu: 1}
    volumeHealth: [{name: empty, healthConditions: [&health {status: Degraded, reason: R}]}]
    nodeAllocatableResourceClaimStatuses: [{resourceClaimName: a, containers: [c]}]
    extendedResourceClaimStatus:
      resourceClaimName: a
      requestMappings: [{containerName: c, resourceName: example.com/gpu, requestName: r}]
    containerStatuses:
    - name: c
      image: i
      imageID: ""
      ready: false
      restartCount: 0
      user: {linux: {uid: 1, gid: 1}}
      volumeMounts: [{name: image, mountPath: /i, volumeStatus: {image: {imageRef: "r:1"}}}]
      allocatedResourcesStatus: [{name: example.com/gpu, resources: [{resourceID: a, health: Healthy, message: m}]}]
- kind: Job
  spec:
    managedBy: example.com/a
    scheduling: {schedulingPolicy: {gang: {minCount: 1}}}
    template: {spec: {containers: &containers [{name: c, image: i}], restartPolicy: Never}}
- kind: Deployment
  spec: &workload {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: *containers}}}
  status: {terminatingReplicas: 1}
- {kind: ReplicaSet, spec: *workload, status: {terminatingReplicas: 1}}
- {kind: StatefulSet, spec: {<<: *workload, updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 2}}}}
- kind: HorizontalPodAutoscaler
  spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, behavior: {scaleUp: {tolerance: 50m}}}
- {kind: Lease, spec: {strategy: OldestEmulationVersion, preferredHolder: a}}
- {kind: Node, spec: {podPreemptionPolicy: {disableResizePreemption: [example.com/a]}}, status: {declaredFeatures: [A]}}
- kind: PersistentVolumeClaim
  spec:
    accessModes: [ReadWriteOnce]
    resources: {requests: {storage: 1Gi}}
    dataSourceRef: {kind: PersistentVolumeClaim, name: a, namespace: other}
  status: {healthStatus: {healthConditions: [*health]}}
- kind: CSIDriver
  spec:
    tokenRequests: [{audience: a}]
    serviceAccountTokenInSecrets: true
    nodeAllocatableUpdatePeriodSeconds: 20
    preventPodSchedulingIfMissing: true
- {kind: CSINode, spec: {drivers: []}, status: {storageHealth: [{name: a, healthConditions: [*health]}]}}
- kind: VolumeAttachment
  spec: {attacher: a, nodeName: n, source: {persistentVolumeName: v}}
  status: {attached: false, attachError: {message: m, errorCode: 8}, detachError: {message: m, errorCode: 8}}
- {kind: DeviceClass, spec: {extendedResourceName: example.com/gpu}}
- kind: ResourceSlice
  spec:
    driver: d.example.com
    pool: &pool {name: p, generation: 1, resourceSliceCount: 2}
    nodeName: n
    sharedCounters: [{name: s, counters: &counters {m: {value: 1}}}]
- kind: ResourceSlice
  spec:
    driver: d.example.com
    pool: *pool
    perDeviceNodeSelection: true
    skipNodeOperations: ["*"]
    partitionTypeAttribute: example.com/a
    devices:
    - {name: all, allNodes: true}
    - {name: some, nodeSelector: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}
    - name: one
      nodeName: n
      taints: [{key: k, effect: NoSchedule}]
      allowMultipleAllocations: true
      capacity: {m: {value: 4, requestPolicy: {default: 1}}}
      bindsToNode: true
      bindingConditions: [A]
      bindingFailureConditions: [B]
      consumesCounters: [{counterSet: s, counters: *counters, compatibilityGroups: [a]}]
      nodeAllocatableResources: {cpu: {mapping: {deviceMultiplier: 1}}}
      nodeAllocatableResourceMappings: {cpu: {allocationMultiplier: 1}}
- kind: ResourceSlice
  since: "1.36"  # an attribute without a known value is invalid
  spec:
    driver: d.example.com
    pool: *pool
    nodeName: n
    devices: [{name: d, attributes: {b: {bools: [true]}, i: {ints: [1]}, s: {strings: [a]}, v: {versions: [1.0.0]}}}]
- kind: ResourceClaim
  spec:
    devices:
      requests:
      - name: r
        exactly:
          deviceClassName: c
          adminAccess: true
          capacity: {requests: {m: 1}}
          derivedAttributes: [{name: example.com/a, expression: "1"}]
      - {name: f, firstAvailable: [{name: s, deviceClassName: c}]}
  status:
    devices: [&device {driver: d.example.com, pool: p, device: d, shareID: 0b6f3d4e-5f0a-4a5b-8c7d-1e2f3a4b5c6d}]
    allocation:
      allocationTimestamp: "2026-01-01T00:00:00Z"
      devices:
        results:
        - <<: *device
          request: r
          adminAccess: true
          consumedCapacity: {m: 1}
          bindingConditions: [A]
          bindingFailureConditions: [B]
          skipNodeOperations: ["*"]
- kind: CustomResourceDefinition
  metadata: {name: widgets.example.com}
  spec:
    group: example.com
    scope: Cluster
    names: {plural: widgets, kind: Widget}
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
  status: {observedGeneration: 1, conditions: [{type: Example, status: "True", observedGeneration: 1}]}
