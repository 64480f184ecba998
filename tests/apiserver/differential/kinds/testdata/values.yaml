# What the OpenAPI schemas do not say: the values that a field is likely to accept, and which fields exclude each other.
#
# A key is a regular expression for "Type.field", and the first key that matches wins. For a list or a map, the values are those
# of its items. A field without an entry gets the values of its enum, or those of its type.

values:
  # Metadata, references and selectors
  .*\.finalizers: [example.com/a, example.com/b, kubernetes, orphan, foregroundDeletion, plain]
  .*\.(uid|shareID|datasetUUID)|UncountedTerminatedPods\..*: [123e4567-e89b-42d3-a456-426614174000, 123e4567-e89b-42d3-a456-426614174001]
  ObjectFieldSelector\.apiVersion: [v1]
  .*\.apiVersion: [v1, apps/v1, example.com/v1]
  ObjectMeta\.resourceVersion: ["1", ""]
  .*\.resourceVersion: ["1"]
  (LabelSelector|FieldSelector)Requirement\.operator: [In, In, NotIn, Exists, DoesNotExist]
  NodeSelectorTerm\.matchFields: [{key: metadata.name, operator: In, values: [a]}, {key: metadata.name, operator: NotIn, values: [b]}]
  .*\.matchLabelKeys|.*\.mismatchLabelKeys|.*\.topologyKeys?|(.*Requirement|.*Taint|.*Toleration)\.key:
    [a, b, example.com/c, kubernetes.io/hostname, topology.kubernetes.io/zone, beta.kubernetes.io/os, node-role.kubernetes.io/master]
  (Node|Label)SelectorRequirement\.values: [a, b, "1"]
  .*\.rawSelector: [a=b, "a in (b,c)", a!=b]

  # Conditions
  (.*Condition|.*Pattern)\.status: ["True", "True", "False", Unknown]
  JobCondition\.type: [Complete, Failed, FailureTarget, SuccessCriteriaMet, Suspended]
  CertificateSigningRequestCondition\.type: [Approved, Denied, Failed, Other]
  (PodCondition|.*Pattern)\.type|.*\.conditionType: [Ready, PodScheduled, DisruptionTarget, PodResizePending, example.com/a]
  .*Condition\.type: [Ready, Available, example.com/a]
  Validation\.reason: [Unauthorized, Forbidden, Invalid, RequestEntityTooLarge]
  .*\.reason: [Because, Other]

  # Pods
  (Container|EphemeralContainer|ContainerStatus)\.image|.*\.reference: [nginx, "nginx:1.27", "nginx:latest", example.com/a/b]
  (Container|EphemeralContainer)\.restartPolicy: [Always, Always, Never]
  ContainerResizePolicy\.restartPolicy: [NotRequired, RestartContainer]
  ContainerRestartRule\.action: [Restart]
  ContainerRestartRuleOnExitCodes\.operator: [In, NotIn]
  .*\.resourceName|.*ResourceMetric(Source|Status)\.name: [cpu, memory]
  ResourceFieldSelector\.resource: [limits.cpu, requests.memory, limits.ephemeral-storage, requests.hugepages-2Mi]
  .*\.divisor: ["1", "1", 1m, 1Mi, "0"]
  ObjectFieldSelector\.fieldPath:
    [metadata.name, metadata.namespace, metadata.uid, "metadata.labels['a']", metadata.annotations, spec.nodeName, spec.host, status.podIPs]
  .*\.(mountPath|devicePath|terminationMessagePath|workingDir|secretFile): [/a, /b, /c/d]
  (KeyToPath|DownwardAPIVolumeFile|.*Projection|FileKeySelector)\..*[pP]ath|.*\.(subPath|subPathExpr|directory|localhostProfile): [a, b, c/d]
  .*\.(path|nonResourceURLs): [/a, /b/c, /, /a/*]
  .*\.(defaultMode|mode): [420, 256, 511, 0]
  .*\.recursiveReadOnly: [Disabled, IfPossible, Enabled]
  .*\.seLinuxChangePolicy: [Recursive, MountOption]
  .*\.(add|drop): [ALL, NET_ADMIN, CAP_SYS_ADMIN]
  Sysctl\.name: [kernel.shm_rmid_forced, net.ipv4.ip_forward, net/core/somaxconn]
  .*\.runAsUserName: [a, 'domain\a']
  PodOS\.name: [linux, linux, windows]
  .*\.medium: ["", Memory, HugePages-2Mi]
  PodSpec\.priority: [0, 0, 5]
  .*\.priorityClassName: [system-node-critical, system-cluster-critical, a]
  PodSpec\.serviceAccount(Name)?: [default, default, a]
  .*\.successThreshold: [1, 1, 2]
  .*\.(expirationSeconds|maxExpirationSeconds|nodeAllocatableUpdatePeriodSeconds): [600, 3600, 86400]
  ResourceStatus\.name: ["claim:a", "claim:a/b", example.com/gpu]
  ResourceHealth\.health: [Healthy, Unhealthy, Unknown]
  PodStatus\.resize: [InProgress, Deferred]
  PodCertificateProjection\.keyType: [ED25519, RSA4096]

  # Volumes
  .*\.iqn|.*\.initiatorName: ["iqn.2001-04.com.example:a", eui.0123456789ABCDEF, naa.0123456789ABCDEF0123456789ABCDEF]
  .*\.(targetPortal|portals|monitors|registry): ["127.0.0.1:3260", "127.0.0.2:3260"]
  .*\.diskURI: ["https://127.0.0.1/a.vhd", /subscriptions/a]
  .*\.(driver|driverName|attacher)|CSINodeDriver\.name: [a.example.com, b.example.com]
  .*\.provisioner: [a.example.com, example.com/b, kubernetes.io/no-provisioner]
  .*\.fsGroupPolicy: [File, None, ReadWriteOnceWithFSType]
  .*\.volumeLifecycleModes: [Persistent, Ephemeral]
  Typed(Local)?ObjectReference\.kind: [PersistentVolumeClaim, VolumeSnapshot]
  Typed(Local)?ObjectReference\.apiGroup: ["", snapshot.storage.k8s.io, example.com]

  # Networking. The addresses and node ports of Services are in the ranges that servers do not allocate from.
  .*\.clusterIPs?: [10.96.0.20, 10.96.0.21, None, "", "fd00:96::20", 10.0.0.1]
  .*\.(nodePort|healthCheckNodePort): [30020, 30021, 30022, 0]
  .*\.ipFamilies: [IPv4, IPv4, IPv6]
  .*\.ipMode: [VIP, Proxy]
  .*\.trafficDistribution: [PreferClose, PreferSameZone, PreferSameNode]
  .*\.(ip|ips?|hostIP|podIP|externalIPs|loadBalancerIP|nameservers|address)|Endpoint\.addresses:
    [10.0.0.1, 10.0.0.1, 10.0.0.2, 192.0.2.1, "2001:db8::1", "2001:DB8:0::2", 010.0.0.3, "::ffff:10.0.0.4", 127.0.0.1, 169.254.0.1]
  .*\.except: [10.200.1.0/24, 10.200.1.128/25, "2001:db8::/96"]
  .*\.(cidrs?|podCIDRs?|loadBalancerSourceRanges): [10.200.0.0/16, 10.200.0.0/16, 10.201.0.0/24, "2001:db8::/64", 10.200.0.7/16, 010.200.0.0/16]
  NetworkPolicyPort\.endPort: [443, 9000]
  .*\.(port|containerPort|hostPort|targetPort|number|Port): [80, 80, 443, 8080]
  (IngressRule\.host|IngressTLS\.hosts): [a.example.com, b.example.com, "*.example.com"]
  .*\.(externalName|searches|hostnames|hostnameOverride)|.*LoadBalancerIngress\.hostname: [a.example.com, b, example.com.]
  .*\.(appProtocol|loadBalancerClass|controller|managedBy|reportingController|reportingComponent|extendedResourceName)|.*PortStatus\.error:
    [example.com/a, example.com/b]
  IngressClassParametersReference\.scope: [Cluster, Namespace]
  NodeAddress\.type: [InternalIP, ExternalIP, Hostname]

  # Workloads
  .*\.(maxSurge|maxUnavailable|minAvailable): [0, 1, 2, 0%, 25%, 100%]
  .*\.progressDeadlineSeconds: [30, 600, 2147483647]
  .*\.when(Deleted|Scaled): [Retain, Delete]
  .*\.schedule: ["*/5 * * * *", "0 3 1 JAN MON-FRI", "@hourly", "@every 90s", "TZ=UTC 0 0 * * *", "? ? * * 0"]
  .*\.timeZone: [UTC, Europe/Berlin, Etc/GMT+1, Local]
  .*\.(completed|failed|succeeded)Indexes: ["0", "1", "0-1", "0,2"]
  Metric(Spec|Status)\.type: [Resource, Pods, Object, External, ContainerResource]
  MetricTarget\.type: [Utilization, Value, AverageValue]
  HPAScalingPolicy\.type: [Pods, Percent]
  .*\.selectPolicy: [Max, Min, Disabled]
  CrossVersionObjectReference\.kind: [Deployment, ReplicationController]

  # Policies, access control and admission
  LimitRangeItem\.type: [Container, Container, Pod, PersistentVolumeClaim, example.com/a]
  Secret\.type:
    [Opaque, example.com/a, kubernetes.io/tls, kubernetes.io/basic-auth, kubernetes.io/ssh-auth, kubernetes.io/dockercfg,
     kubernetes.io/dockerconfigjson, kubernetes.io/service-account-token]
  Event\.type: [Normal, Warning]
  LeaseSpec\.strategy: [OldestEmulationVersion, example.com/a]
  RoleRef\.kind: [Role, ClusterRole]
  Subject\.kind: [User, Group, ServiceAccount]
  (RoleRef|Subject)\.apiGroup: [rbac.authorization.k8s.io, ""]
  .*\.(apiGroups?|group): ["", apps, example.com, "*"]
  .*\.apiVersions|(ResourceAttributes|APIServiceSpec)\.version: [v1, v1, v1beta1, "*"]
  .*\.verbs?: [get, list, create, "*"]
  .*(Rule|Operations|Attributes|Reference)\.resources?: [pods, deployments, pods/status, "*", "*/*", "*/scale"]
  .*\.scope: [Cluster, Namespaced, "*"]
  .*\.admissionReviewVersions: [v1, v1, v1beta1, v2]
  .*Webhook\.name: [a.example.com, b.example.com]
  .*\.url: ["https://127.0.0.1/a", "https://127.0.0.1:1"]
  .*\.parameterNotFoundAction: [Allow, Deny]
  .*\.validationActions: [Deny, Warn, Audit]
  CELDeviceSelector\.expression:
    ["true", "device.driver == 'a.example.com'", "device.attributes['a.example.com'].b > 1", "device.capacity['a'].b.isLessThan(quantity('1'))"]
  .*\.(messageExpression|valueExpression): ["'a'", "'name: ' + string(object.metadata.name)", "null"]
  .*\.expression:
    ["true", "object.spec.replicas < 5", "request.operation == 'CREATE'", "params.a == 1", "variables.a", "oldObject == null",
     "authorizer.group('').resource('pods').check('get').allowed()", "namespaceObject.metadata.name == 'a'"]
  .*\.signerName:
    [example.com/a, example.com/b, kubernetes.io/kube-apiserver-client, kubernetes.io/kubelet-serving, kubernetes.io/legacy-unknown]
  .*\.(certificate|caBundle):
    - LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSG5NSUdhb0FNQ0FRSUNBUUV3QlFZREsyVndNQkl4RURBT0JnTlZCQU1NQjJWNFlXMXdiR1V3SUJjTk1qWXcKTVRBeE1EQXdNREF3V2hnUE1qRXlOakF4TURFd01EQXdNREJhTUJJeEVEQU9CZ05WQkFNTUIyVjRZVzF3YkdVdwpLakFGQmdNclpYQURJUUFUVEpFYzhBZS9YU0REelp1ZWN6OE1wMzg4RGtGM3o4dkt1Y0xqWXc3UTM2TVRNQkV3CkR3WURWUjBUQVFIL0JBVXdBd0VCL3pBRkJnTXJaWEFEUVFDRFlzZXQvdHY1cnBGYU5TTVV1WVY5cW90YjJJbS8KcENPZWxjRGpZblFXQUYzMWI5bnZadzFFZXJhSGxiSnBQd0d6clRwWnVoeGN1RGptcWRBcG5FOEEKLS0tLS1FTkQgQ0VSVElGSUNBVEUtLS0tLQo=
  BoundObjectReference\.kind: [Pod, Secret, Node]
  FlowDistinguisherMethod\.type: [ByUser, ByNamespace]
  PriorityLevelConfigurationSpec\.type: [Limited, Exempt]
  LimitResponse\.type: [Queue, Reject]
  DeleteOptions\.propagationPolicy: [Orphan, Background, Foreground]
  DeleteOptions\.dryRun: [All]

  .*\.(jsonPath|specReplicasPath|labelSelectorPath): [.spec.a]
  .*\.statusReplicasPath: [.status.a]
  (CustomResourceColumnDefinition|JSONSchemaProps)\.type: [string, integer, object]
  CustomResourceColumnDefinition\.format: [int32, date]
  CustomResourceConversion\.strategy: [None, Webhook]
  .*\.(conversionReviewVersions|storedVersions)|CustomResourceDefinitionVersion\.name: [v1, v2]

  # Devices
  .*\.allocationMode: [ExactCount, All]
  .*\.(matchAttribute|distinctAttribute): [a.example.com/a, a.example.com/b]
  DeviceAttribute\.version: [1.2.3, 1.0.0-rc.1+a]
  DeviceAllocationConfiguration\.source: [FromClass, FromClaim]
  .*\.hardwareAddress: ["00:1a:2b:3c:4d:5e"]

# The keys of maps.
keys:
  .*\.annotations:
    [a, example.com/b, Example.com/C, kubernetes.io/config.mirror, kubernetes.io/ingress.class, kubernetes.io/service-account.name,
     controller.kubernetes.io/pod-deletion-cost, seccomp.security.alpha.kubernetes.io/pod, container.seccomp.security.alpha.kubernetes.io/a,
     container.apparmor.security.beta.kubernetes.io/a, scheduler.alpha.kubernetes.io/tolerations, scheduler.alpha.kubernetes.io/critical-pod,
     scheduler.alpha.kubernetes.io/preferAvoidPods, service.kubernetes.io/topology-mode, service.kubernetes.io/topology-aware-hints,
     service.beta.kubernetes.io/load-balancer-source-ranges, volume.beta.kubernetes.io/storage-class, volume.beta.kubernetes.io/mount-options,
     storageclass.kubernetes.io/is-default-class, ingressclass.kubernetes.io/is-default-class, kubernetes.io/enforce-mountable-secrets,
     deprecated.daemonset.template.generation, kubectl.kubernetes.io/last-applied-configuration, endpoints.kubernetes.io/over-capacity]
  .*\.(labels|matchLabels|nodeSelector|selector|deprecatedTopology):
    [a, a, b, example.com/c, kubernetes.io/hostname, beta.kubernetes.io/arch, topology.kubernetes.io/zone, kubernetes.io/metadata.name,
     pod-security.kubernetes.io/enforce, job-name]
  Secret\..*: [a, b.txt, tls.crt, tls.key, username, ssh-privatekey, .dockercfg, .dockerconfigjson]
  ResourceQuota.*: [pods, cpu, requests.memory, limits.cpu, services, count/jobs.batch, requests.storage, requests.example.com/gpu, hugepages-2Mi]
  (VolumeResourceRequirements|PersistentVolume.*)\.(?!.*Attributes).*: [storage, storage, storage, example.com/a]
  Device.*|Capacity.*|CounterSet.*: [a, b, a.example.com/c]
  .*\.(limits|requests|capacity|allocatable|allocatedResources|overhead|podFixed|min|max|default|defaultRequest|maxLimitRequestRatio):
    [cpu, cpu, cpu, memory, memory, memory, ephemeral-storage, hugepages-2Mi, example.com/gpu, storage, pods]

# The values of some map keys.
entries:
  .*(is-default-class|enforce-mountable-secrets): ["true", "false"]
  .*(deletion-cost|template\.generation): ["1", "-5", "+1"]
  .*seccomp.*: [runtime/default, unconfined, localhost/a, docker/default]
  .*apparmor.*: [runtime/default, unconfined, localhost/a]
  .*/tolerations: ['[{"key":"a","operator":"Exists"}]', "[]"]
  .*(preferAvoidPods|last-applied-configuration): ["{}"]
  .*/topology-(mode|aware-hints): [Auto, Disabled]
  .*source-ranges: [10.200.0.0/16, "10.200.0.0/16, 10.201.0.0/24"]
  pod-security.*: [privileged, baseline, restricted]
  \.docker.*: [e30=]

# A type's fields of which only one may be set, as a regular expression.
unions:
  Volume: (?!name$).*
  PersistentVolumeSpec: (?!accessModes|capacity|claimRef|mountOptions|nodeAffinity|persistentVolumeRec|storageClassName|volume).*
  VolumeProjection|EnvVarSource|LifecycleHandler|ContainerState|DeviceAttribute|IngressBackend|ServiceBackendPort|FlockerVolumeSource: .*
  VolumeAttachmentSource|SelfSubjectAccessReviewSpec|(Field|Label)SelectorAttributes: .*
  Probe: exec|grpc|httpGet|tcpSocket
  EnvVar: value|valueFrom
  EnvFromSource|DownwardAPIVolumeFile: .*Ref
  VolumeMount: subPath.*
  FCVolumeSource: targetWWNs|wwids
  PodResourceClaim: resourceClaim.*
  PodFailurePolicyRule: on.*
  PodDisruptionBudgetSpec: minAvailable|maxUnavailable
  Metric(Spec|Status): (?!type$).*
  MetricTarget: average.*
  NetworkPolicyPeer: ipBlock|podSelector
  WebhookClientConfig: url|service
  ParamRef: name|selector
  SubjectAccessReviewSpec: .*Attributes
  Subject: user|group|serviceAccount
  PriorityLevelConfigurationSpec: limited|exempt
  DeviceRequest: exactly|firstAvailable
  DeviceConstraint: .*Attribute
  ResourceSliceSpec|Device: allNodes|nodeName|nodeSelector|perDeviceNodeSelection
  DeleteOptions: orphanDependents|propagationPolicy

# Valid values of types whose required fields are not enough. The generator changes them further.
examples:
  Volume: [{name: b, emptyDir: {}}, {name: c, persistentVolumeClaim: {claimName: a}}]
  Container: [{name: b, image: nginx}, {name: c, image: "nginx:1.27"}]
  EphemeralContainer: [{name: d, image: nginx}, {name: e, image: nginx, targetContainerName: a}]
  ContainerStatus: [{name: a}, {name: a, state: {running: {}}}, {name: a, state: {terminated: {exitCode: 1}}}, {name: b, image: nginx}]
  VolumeMount: [{name: a, mountPath: /a}, {name: a, mountPath: /b, readOnly: true}]
  VolumeDevice: [{name: a, devicePath: /c}]
  Probe: [{exec: {command: [a]}}, {httpGet: {port: 80}}]
  LifecycleHandler: [{sleep: {seconds: 1}}]
  ExecAction: [{command: [a]}]
  EnvFromSource: [{configMapRef: {name: a}}]
  EnvVarSource: [{fieldRef: {fieldPath: metadata.name}}]
  (ConfigMap|Secret)KeySelector: [{name: a, key: a}]
  (ConfigMap|Secret)(EnvSource|Projection)|ConfigMapVolumeSource|LocalObjectReference: [{name: a}, {name: b}]
  SecretVolumeSource: [{secretName: a}]
  SecretReference: [{name: a, namespace: a}]
  ObjectReference: [{kind: Pod, name: a, namespace: differential}]
  DownwardAPIVolumeFile: [{path: a, fieldRef: {fieldPath: metadata.name}}]
  ResourceFieldSelector: [{resource: limits.cpu, containerName: a}]
  FCVolumeSource: [{wwids: [a]}, {targetWWNs: [a], lun: 1}]
  FlockerVolumeSource: [{datasetName: a}]
  (ScaleIO|StorageOS).*: [{volumeName: a}]
  ImageVolumeSource: [{reference: nginx}]
  EphemeralVolumeSource: [{volumeClaimTemplate: {}}]
  PersistentVolumeClaimSpec: [{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}]
  PersistentVolumeClaim: [{metadata: {name: b}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
  PersistentVolumeSpec: [{accessModes: [ReadWriteOnce], csi: {driver: a.example.com, volumeHandle: a}}]
  VolumeNodeAffinity: [{required: {}}]
  (Seccomp|AppArmor)Profile: [{type: RuntimeDefault}, {type: Unconfined}, {type: Localhost, localhostProfile: a}]
  PodResourceClaim: [{name: a, resourceClaimName: a}, {name: b, resourceClaimTemplateName: b}]
  PodDNSConfigOption: [{name: ndots}]
  (Device)?Toleration: [{key: a, operator: Exists}, {key: b, value: b, effect: NoExecute}]
  NodeSelectorTerm: [{matchExpressions: [{key: a, operator: Exists}]}]
  (Node|Label|Field)SelectorRequirement: [{key: a, operator: In, values: [a]}, {key: b, operator: Exists}]
  ScopedResourceSelectorRequirement: [{scopeName: PriorityClass, operator: In, values: [a]}, {operator: Exists}]
  TopologySelectorTerm: [{matchLabelExpressions: [{key: a, values: [a]}]}]
  PodAffinityTerm|TopologySpreadConstraint: [{labelSelector: {matchLabels: {b: b}}}, {}]
  ServicePort|EndpointPort: [{name: b, port: 443}, {name: c, port: 53, protocol: UDP}]
  EndpointSubset: [{addresses: [{ip: 10.0.0.2}]}]
  PodFailurePolicyRule: [{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}, {action: FailJob, onExitCodes: {operator: In, values: [1]}}]
  SuccessPolicyRule: [{succeededCount: 1}]
  MetricSpec: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}]
  MetricTarget: [{type: AverageValue, averageValue: "1"}]
  IngressBackend: [{service: {name: a, port: {number: 80}}}]
  IngressServiceBackend: [{name: a, port: {name: a}}]
  NetworkPolicyPeer: [{podSelector: {}}]
  PolicyRule: [{apiGroups: [""], resources: [pods], verbs: [get]}]
  (Named)?RuleWithOperations: [{apiGroups: [apps], apiVersions: [v1], resources: [deployments], operations: [CREATE]}]
  .*Webhook: [{sideEffects: None, admissionReviewVersions: [v1]}]
  WebhookClientConfig: [{url: "https://127.0.0.1/a"}]
  ServiceReference: [{name: a, namespace: a}]
  ParamKind: [{apiVersion: v1, kind: ConfigMap}]
  ParamRef: [{name: a, parameterNotFoundAction: Deny}]
  ResourcePolicyRule: [{clusterScope: true}]
  DeviceRequest: [{name: b, exactly: {deviceClassName: a}}]
  DeviceSelector: [{cel: {}}]
  DeviceConstraint: [{matchAttribute: a.example.com/a}]
  DeviceAttribute: [{int: 1}]
  Device(Class|Claim|Allocation)Configuration: [{opaque: {}}]
  DeviceRequestAllocationResult|AllocatedDeviceStatus: [{request: a, driver: a.example.com, pool: a, device: a}]
