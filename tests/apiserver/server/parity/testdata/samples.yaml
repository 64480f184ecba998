# One object of each kind that has a subresource which writes. The probes add labels, annotations, a finalizer and an owner.
# `status` is written through the subresource after the object has been created.
pods:
  apiVersion: v1
  kind: Pod
  spec: &pod
    containers: [{name: c, image: nginx, resources: {requests: {cpu: "2"}}}]
    initContainers: [{name: i, image: nginx}]
mirror-pods:
  apiVersion: v1
  kind: Pod
  metadata:
    annotations: {kubernetes.io/config.mirror: old, container.apparmor.security.beta.kubernetes.io/c: runtime/default}
  spec: {<<: *pod, nodeName: node}
terminated-pods:
  apiVersion: v1
  kind: Pod
  spec: {<<: *pod, nodeName: node, restartPolicy: Never}
  status:
    phase: Succeeded
    observedGeneration: 1
    podIP: 10.0.0.9
    hostIP: 10.0.0.8
    conditions: [{type: a, status: "False", observedGeneration: 1}]
    containerStatuses: [{name: c, state: {terminated: {exitCode: 0}}}]
    initContainerStatuses: [{name: i, state: {terminated: {exitCode: 0}}}]
namespaces: {apiVersion: v1, kind: Namespace}
nodes: {apiVersion: v1, kind: Node}
services: {apiVersion: v1, kind: Service, spec: {ports: [{port: 80}]}}
load-balancers: {apiVersion: v1, kind: Service, spec: {type: LoadBalancer, ports: [{port: 80}]}}
persistentvolumes:
  apiVersion: v1
  kind: PersistentVolume
  spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /data}}
  status: {lastPhaseTransitionTime: "2020-01-01T00:00:00Z"}
persistentvolumeclaims:
  apiVersion: v1
  kind: PersistentVolumeClaim
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
resourcequotas: {apiVersion: v1, kind: ResourceQuota, spec: {hard: {secrets: "10"}}}
replicationcontrollers:
  apiVersion: v1
  kind: ReplicationController
  spec:
    template: &template
      metadata: {labels: {app: web}}
      spec: *pod
deployments:
  apiVersion: apps/v1
  kind: Deployment
  spec: &workload {selector: {matchLabels: {app: web}}, template: *template}
replicasets: {apiVersion: apps/v1, kind: ReplicaSet, spec: *workload}
statefulsets: {apiVersion: apps/v1, kind: StatefulSet, spec: *workload, status: {collisionCount: 3}}
daemonsets: {apiVersion: apps/v1, kind: DaemonSet, spec: *workload, status: {collisionCount: 3}}
jobs:
  apiVersion: batch/v1
  kind: Job
  spec: &job {template: {spec: {<<: *pod, restartPolicy: Never}}}
cronjobs: {apiVersion: batch/v1, kind: CronJob, spec: {schedule: "@daily", jobTemplate: {spec: *job}}}
horizontalpodautoscalers:
  apiVersion: autoscaling/v2
  kind: HorizontalPodAutoscaler
  spec: &autoscaler {maxReplicas: 3, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}
horizontalpodautoscalers-v1: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, spec: *autoscaler}
poddisruptionbudgets: {apiVersion: policy/v1, kind: PodDisruptionBudget, spec: {minAvailable: 1}}
ingresses:
  apiVersion: networking.k8s.io/v1
  kind: Ingress
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
servicecidrs: {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, spec: {cidrs: [10.200.0.0/24]}}
volumeattachments:
  apiVersion: storage.k8s.io/v1
  kind: VolumeAttachment
  spec: {attacher: driver, nodeName: node, source: {persistentVolumeName: volume}}
resourceclaims:
  apiVersion: resource.k8s.io/v1
  kind: ResourceClaim
  spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}
certificatesigningrequests:
  apiVersion: certificates.k8s.io/v1
  kind: CertificateSigningRequest
  spec:
    signerName: example.com/signer
    usages: [client auth]
    request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHTE1EOENBUUF3RERFS01BZ0dBMVVFQXd3QllUQXFNQVVHQXl0bGNBTWhBQmJ4ZGRsL05Wc2tUeXJVVFl1LwpSc2toMFpVMW81Vk1Ga0FCY2t5UUVQRW1vQUF3QlFZREsyVndBMEVBbUloQW1jYU9qeTVSaUE0T2JBQ2trbTJNCkozU0NEQm5kSlNkdWFTWVptamQ5enZyN1IySVM4bVMzb1hGS1RsOEpNdUNTRDI3M2NnQ09QeWRqZjEzNUNRPT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==
flowschemas:
  apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  spec: {priorityLevelConfiguration: {name: exempt}}
prioritylevelconfigurations:
  apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  spec: {type: Limited, limited: {limitResponse: {type: Reject}}}
validatingadmissionpolicies:
  apiVersion: admissionregistration.k8s.io/v1
  kind: ValidatingAdmissionPolicy
  spec:
    matchConstraints: {resourceRules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]}
    validations: [{expression: "true"}]
customresourcedefinitions:
  apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: things.example.org}
  spec:
    group: example.org
    scope: Cluster
    names: {plural: things, kind: Thing}
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
apiservices:
  apiVersion: apiregistration.k8s.io/v1
  kind: APIService
  metadata: {name: v1.example.net}
  spec: {group: example.net, version: v1, groupPriorityMinimum: 100, versionPriority: 10}
widgets: {apiVersion: example.com/v1, kind: Widget, spec: {replicas: 3}}
