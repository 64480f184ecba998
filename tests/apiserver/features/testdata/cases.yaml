# Requests whose outcome depends on a feature gate. record.py writes the responses of a real API server to responses.yaml.
#
# A case is a list of steps about one object. `create` names a base object, and `body` is merged into it. `patch` and `post`
# name a subresource, or "" for the object. `show` lists the fields of the stored object that are compared after the step.
bases:
  pod: [v1/namespaces/gates/pods, {spec: &pod {containers: [&main {name: c, image: "i:1"}], automountServiceAccountToken: false}}]
  deployment: [apps/v1/namespaces/gates/deployments, {spec: &workload {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: *pod}}}]
  replicaset: [apps/v1/namespaces/gates/replicasets, {spec: *workload}]
  statefulset: [apps/v1/namespaces/gates/statefulsets, {spec: *workload}]
  job: [batch/v1/namespaces/gates/jobs, {spec: {suspend: true, template: {spec: {containers: [*main], restartPolicy: Never}}}}]
  hpa: [autoscaling/v2/namespaces/gates/horizontalpodautoscalers, {spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}}}]
  service: [v1/namespaces/gates/services, {spec: {ports: [{port: 80}]}}]
  ingress: [networking.k8s.io/v1/namespaces/gates/ingresses, {}]
  endpoints: [v1/namespaces/gates/endpoints, {}]
  endpointslice: [discovery.k8s.io/v1/namespaces/gates/endpointslices, {addressType: IPv4}]
  networkpolicy: [networking.k8s.io/v1/namespaces/gates/networkpolicies, {spec: {podSelector: {}}}]
  servicecidr: [networking.k8s.io/v1/servicecidrs, {spec: {cidrs: [10.200.0.0/24]}}]
  node: [v1/nodes, {}]
  csidriver: [storage.k8s.io/v1/csidrivers, {}]
  csinode: [storage.k8s.io/v1/csinodes, {}]
  attachment: [storage.k8s.io/v1/volumeattachments, {spec: {attacher: a, nodeName: n, source: {persistentVolumeName: v}}}]
  deviceclass: [resource.k8s.io/v1/deviceclasses, {}]
  slice: [resource.k8s.io/v1/resourceslices, {spec: {driver: d.example.com, nodeName: n, pool: {name: p, generation: 1, resourceSliceCount: 1}}}]
  claim: [resource.k8s.io/v1/namespaces/gates/resourceclaims, {spec: {devices: {requests: [{name: r, exactly: {deviceClassName: c}}]}}}]
cases:
  hpa-zero:
  - {create: hpa, body: {spec: {minReplicas: 0, metrics: [{type: External, external: {metric: {name: m}, target: {type: Value, value: 1}}}]}}}
  hpa-zero-without-metric:
  - {create: hpa, body: {spec: {minReplicas: 0}}}
  hpa-tolerance-and-generation:
  - {create: hpa, body: {spec: {behavior: {scaleUp: {tolerance: 50m}}}}, show: [spec.behavior.scaleUp.tolerance, metadata.generation]}
  - {patch: "", body: {spec: {maxReplicas: 4}}, show: [metadata.generation]}
  restart-policy:
  - {create: pod, body: {spec: {containers: [{<<: *main, restartPolicy: Never}], initContainers: [{name: i, image: i, restartPolicy: Never}, {name: s, image: i, restartPolicy: Always}]}}, show: [spec.containers.0.restartPolicy, spec.initContainers.0.restartPolicy, spec.initContainers.1.restartPolicy]}
  restart-rules-without-policy:
  - {create: pod, body: {spec: {containers: [{<<: *main, restartPolicyRules: [&rule {action: Restart, exitCodes: {operator: In, values: [1]}}]}]}}, show: [spec.containers.0.restartPolicyRules]}
  restart-rules-of-sidecar:
  - {create: pod, body: {spec: {initContainers: [{name: i, image: i, restartPolicy: Always, restartPolicyRules: [*rule]}]}}, show: [spec.initContainers.0.restartPolicyRules]}
  restart-all:
  - {create: deployment, body: {spec: {template: {spec: {containers: [{<<: *main, restartPolicy: Never, restartPolicyRules: [{<<: *rule, action: RestartAllContainers}]}]}}}}}
  env-file:
  - {create: pod, body: {spec: {volumes: [{name: v, emptyDir: {}}], containers: [{<<: *main, env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k}}}]}]}}, show: [spec.containers.0.env]}
  env-file-invalid:
  - {create: pod, body: {spec: {volumes: [{name: v, configMap: {name: m}}], containers: [{<<: *main, env: [{name: A, valueFrom: {fileKeyRef: {volumeName: v, path: ../p, key: a=b}}}, {name: B, valueFrom: {fileKeyRef: {}}}]}]}}}
  env-without-source:
  - {create: pod, body: {spec: {containers: [{<<: *main, env: [{name: A, valueFrom: {}}]}]}}}
  hostname-override:
  - {create: deployment, body: {spec: {template: {spec: {hostnameOverride: h}}}}, show: [spec.template.spec.hostnameOverride]}
  - {patch: "", body: {spec: {template: {spec: {hostnameOverride: other}}}}, show: [spec.template.spec.hostnameOverride, metadata.generation]}
  image-volume:
  - {create: pod, body: {spec: {volumes: [{name: v, image: {reference: "r:1"}}], containers: [{<<: *main, volumeMounts: [{name: v, mountPath: /v}]}]}}, show: [spec.volumes, spec.containers.0.volumeMounts]}
  projections:
  - {create: pod, body: {spec: {volumes: [{name: v, projected: {sources: [{clusterTrustBundle: {name: b, path: b}}, {podCertificate: {signerName: example.com/s, keyType: ED25519, credentialBundlePath: c, maxExpirationSeconds: 3600}}]}}]}}, show: [spec.volumes]}
  stop-signal:
  - {create: pod, body: {spec: {containers: [{<<: *main, lifecycle: {stopSignal: SIGINT}}]}}, show: [spec.containers.0.lifecycle]}
  - {patch: ephemeralcontainers, body: {spec: {ephemeralContainers: [{name: e, image: i, lifecycle: {stopSignal: SIGINT}}]}}, show: [spec.ephemeralContainers.0.lifecycle]}
  selinux-mount:
  - {create: pod, body: {spec: {securityContext: {seLinuxChangePolicy: MountOption}}}}
  pod-level-requests:
  - {create: pod, body: {spec: {resources: {requests: {cpu: 2}}, containers: [{<<: *main, resources: {limits: &small {cpu: 1, memory: 1Gi}}}]}}, show: [spec.resources, status.qosClass]}
  pod-level-limits:
  - {create: pod, body: {spec: {resources: {limits: {cpu: 2}}, containers: [{<<: *main, resources: {limits: *small}}]}}, show: [spec.resources, status.qosClass]}
  - {patch: resize, body: {spec: {resources: {limits: {cpu: 3}}}}}
  - {patch: "", body: {spec: {resources: null}}}
  resize-adds-pod-level:
  - {create: pod}
  - {patch: resize, body: {spec: {resources: {limits: {cpu: 3}}}}, show: [spec.resources]}
  resize-init-container:
  - {create: pod, body: {spec: {initContainers: [{name: i, image: i, resources: {limits: *small}, resizePolicy: &restart [{resourceName: cpu, restartPolicy: RestartContainer}]}]}}}
  - {patch: resize, body: {spec: {initContainers: [{name: i, image: i, resources: {limits: {cpu: 2, memory: 1Gi}}, resizePolicy: *restart}]}}}
  resize-sidecar:
  - {create: pod, body: {spec: {initContainers: [{name: i, image: i, restartPolicy: Always, resources: {limits: *small}}]}}}
  - {patch: resize, body: {spec: {initContainers: [{name: i, image: i, restartPolicy: Always, resources: {limits: {<<: *small, ephemeral-storage: 1Gi}}}]}}}
  binding:
  - {create: pod}
  - {patch: status, body: {status: {nominatedNodeName: n}}}
  - {post: binding, body: {metadata: {name: binding, labels: {a: b}}, target: {name: n}}, show: [status.nominatedNodeName, metadata.labels]}
  - {patch: status, body: {status: {nominatedNodeName: other}}}
  zoned-node:
  - {create: node, body: {metadata: {labels: {topology.kubernetes.io/zone: z}}}}
  device-health:
  - {create: pod, body: {spec: {containers: [{<<: *main, resources: {limits: {example.com/gpu: 1}}}]}}}
  - {patch: status, body: {status: {containerStatuses: [{name: c, image: i, imageID: "", ready: false, restartCount: 0, allocatedResourcesStatus: [{name: example.com/gpu, resources: [{resourceID: a, health: Healthy}]}]}]}}, show: [status.containerStatuses.0.allocatedResourcesStatus]}
  topology-labels:
  - {create: pod, body: {spec: {nodeName: zoned-node}}, show: [metadata.labels]}
  terminating-replicas:
  - {create: replicaset}
  - {patch: status, body: {status: {terminatingReplicas: 1}}, show: [status.terminatingReplicas]}
  max-unavailable:
  - {create: statefulset, show: [spec.updateStrategy]}
  - {patch: "", body: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 2}}}}, show: [spec.updateStrategy, metadata.generation]}
  suspended-job:
  - {create: job}
  - {patch: "", body: {spec: {template: {metadata: {annotations: {a: b}}, spec: {nodeSelector: {a: b}}}}}}
  - {patch: "", body: {spec: {template: {spec: {containers: [{<<: *main, resources: {limits: *small}}]}}}}}
  - {patch: status, body: {status: {startTime: "2026-01-01T00:00:00Z", conditions: [{type: Suspended, status: "True"}]}}}
  - {patch: "", body: {spec: {template: {spec: {nodeSelector: {a: c}}}}}}
  - {patch: "", body: {spec: {suspend: false}}}
  - {patch: status, body: {status: {startTime: "2026-01-02T00:00:00Z"}}}
  - {patch: status, body: {status: {startTime: "2026-01-02T00:00:00Z", conditions: [{type: Suspended, status: "False"}]}}}
  1-service:
  - {create: service}
  ingress-backend:
  - {create: ingress, body: {spec: {defaultBackend: {service: {name: 1-service, port: {number: 80}}}}}}
  service-addresses:
  - {create: service, body: {spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, externalIPs: [01.2.3.4, "::ffff:1.2.3.4"], loadBalancerSourceRanges: [1.2.3.4/8, 01.0.0.0/8, "::ffff:1.2.3.0/120"]}}}
  service-ipv6:
  - {create: service, body: {spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false, externalIPs: ["2001:DB8::1"], loadBalancerIP: 01.2.3.4, loadBalancerSourceRanges: ["2001:DB8::/64"]}}}
  service-loopback:
  - {create: service, body: {spec: {externalIPs: [0127.0.0.1]}}}
  cluster-ip:
  - {create: service, body: {spec: {clusterIP: 10.096.0.77}}, show: [spec.clusterIPs, spec.ipFamilies]}
  cluster-ip-released:
  - {create: service, body: {spec: {clusterIP: 10.096.0.78}}}
  - {patch: "", body: {spec: {type: ExternalName, externalName: example.com}}}
  cluster-ip-reused:
  - {create: service, body: {spec: {clusterIP: 10.96.0.78}}}
  cluster-ip-again:
  - {create: service, body: {spec: {clusterIP: 10.96.0.77}}}
  endpoints:
  - {create: endpoints, body: {metadata: {labels: {endpointslice.kubernetes.io/skip-mirror: "true"}}, subsets: [{addresses: [{ip: 01.2.3.4}]}]}}
  endpoint-slice:
  - {create: endpointslice, body: {endpoints: [{addresses: [01.2.3.4]}]}}
  endpoint-slice-mapped:
  - {create: endpointslice, body: {endpoints: [{addresses: ["::ffff:1.2.3.4"]}]}}
  endpoint-slice-family:
  - {create: endpointslice, body: {endpoints: [{addresses: ["2001:DB8::1"]}]}}
  endpoint-slice-ipv6:
  - {create: endpointslice, body: {addressType: IPv6, endpoints: [{addresses: ["2001:DB8::1"]}]}}
  network-policy:
  - {create: networkpolicy, body: {spec: {ingress: [{from: [{ipBlock: {cidr: 10.0.0.1/8, except: [010.1.0.0/16]}}]}]}}}
  pod-addresses:
  - {create: pod, body: {spec: {dnsConfig: {nameservers: [01.2.3.4]}, hostAliases: [{ip: 01.2.3.5, hostnames: [h]}]}}}
  pod-status-addresses:
  - {create: pod}
  - {patch: status, body: {status: {podIP: "2001:DB8::1", podIPs: [{ip: "2001:DB8::1"}]}}}
  - {patch: status, body: {status: {message: m}}}
  - {patch: "", body: {metadata: {labels: {a: b}}}}
  - {patch: status, body: {status: {podIP: 01.2.3.4, podIPs: [{ip: 01.2.3.4}], hostIP: "::ffff:1.2.3.5", hostIPs: [{ip: "::ffff:1.2.3.5"}]}}}
  service-status-addresses:
  - {create: service, body: {spec: {type: LoadBalancer, allocateLoadBalancerNodePorts: false}}}
  - &ipv6-balancer {patch: status, body: {status: {loadBalancer: {ingress: [{hostname: example.com}, {ip: "2001:DB8::1"}]}}}}
  - &legacy-balancer {patch: status, body: {status: {loadBalancer: {ingress: [{ip: 01.2.3.4}, {ip: "::ffff:1.2.3.4"}]}}}}
  ingress-status-addresses:
  - {create: ingress, body: {spec: {defaultBackend: {service: {name: s, port: {number: 80}}}}}}
  - *ipv6-balancer
  - *legacy-balancer
  pod-cidr:
  - {create: node, body: {spec: {podCIDRs: [10.1.0.1/24]}}}
  service-cidr-status:
  - {create: servicecidr, body: {status: {conditions: [&ready {type: Ready, status: "True", reason: R, message: m, lastTransitionTime: "2026-01-01T00:00:00Z"}]}}, show: [status]}
  - {patch: "", body: {status: {conditions: [{<<: *ready, message: other}]}}, show: [status]}
  csi-driver:
  - {create: csidriver, body: {spec: {nodeAllocatableUpdatePeriodSeconds: 20, tokenRequests: [{audience: a}]}}, show: [spec]}
  csi-node:
  - {create: csinode, body: {spec: {drivers: [{name: d, nodeID: n, allocatable: {count: 1}}]}}}
  - {patch: "", body: {spec: {drivers: [{name: d, nodeID: n, allocatable: {count: 2}}]}}}
  - {patch: "", body: {spec: {drivers: [{name: d, nodeID: other, allocatable: {count: 2}}]}}}
  attach-error:
  - {create: attachment}
  - {patch: status, body: {status: {attached: false, attachError: {message: m, errorCode: 8}}}, show: [status.attachError.errorCode]}
  extended-resource:
  - {create: deviceclass, body: {spec: {extendedResourceName: example.com/gpu}}, show: [spec]}
  devices:
  - {create: slice, body: {spec: {devices: [{name: d, taints: [{key: k, effect: NoSchedule, timeAdded: "2026-01-01T00:00:00Z"}], allowMultipleAllocations: true, capacity: {m: {value: 4, requestPolicy: {default: 1}}}, bindsToNode: true, bindingConditions: [A], bindingFailureConditions: [B]}]}}, show: [spec.devices]}
  shared-counters:
  - {create: slice, body: {spec: {sharedCounters: [{name: s, counters: {m: {value: 1}}}]}}, show: [spec.sharedCounters]}
  devices-with-nodes:
  - {create: slice, body: {spec: {nodeName: null, perDeviceNodeSelection: true, devices: [{name: d, nodeName: n}]}}, show: [spec.devices]}
  device-requests:
  - {create: claim, body: {spec: {devices: {requests: [{name: r, exactly: &request {deviceClassName: c, tolerations: [&toleration {key: k, operator: Exists}], capacity: {requests: {m: 1}}}}, {name: f, firstAvailable: [{<<: *request, name: s}]}]}}}, show: [spec]}
  - {patch: status, body: {status: {allocation: {allocationTimestamp: "2026-01-01T00:00:00Z", devices: {results: [{request: r, driver: d.example.com, pool: p, device: d, tolerations: [*toleration], shareID: 0b6f3d4e-5f0a-4a5b-8c7d-1e2f3a4b5c6d, consumedCapacity: {m: 1}, bindingConditions: [A], bindingFailureConditions: [B]}]}}}}, show: [status]}
  distinct-attribute:
  - {create: claim, body: {spec: {devices: {constraints: [{distinctAttribute: example.com/a}]}}}, show: [spec.devices.constraints]}
