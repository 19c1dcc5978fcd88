# One object of every kind that kube-apiserver stores, for `cargo xtask kubernetes --objects`.
# The harness adds the name "sample", the namespace, labels and annotations, and writes the status in a second request.
# If a release does not serve an object's version, the harness takes another one of the same group.
apiVersion: v1
kind: Namespace
metadata: {name: shop, finalizers: [example.com/keep]}
---
apiVersion: v1
kind: ServiceAccount
automountServiceAccountToken: false
secrets: [{name: sample}]
imagePullSecrets: [{name: registry}]
---
apiVersion: v1
kind: ConfigMap
immutable: false
data: {empty: "", file: "one\n  two\n", number: "1.5", a10: x, a9: x, A: x, _: x}
binaryData: {bytes: AP8A, none: ""}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/basic-auth
data: {empty: ""}
stringData: {username: clerk, password: open-sesame}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
value: -5
preemptionPolicy: Never
description: A description that is long enough for kubectl to fold it into several lines, at the first space after column 80.
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
handler: runc
overhead: {podFixed: {cpu: 250m, memory: 120Mi}}
scheduling: {nodeSelector: {runtime: runc}, tolerations: [{operator: Exists}]}
---
apiVersion: v1
kind: Pod
metadata:
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: sample, uid: "1234", controller: true, blockOwnerDeletion: false}]
spec:
  serviceAccountName: sample
  priorityClassName: sample
  terminationGracePeriodSeconds: 0
  hostUsers: true
  hostAliases: [{ip: 192.0.2.1, hostnames: [a, b]}]
  dnsConfig: {options: [{name: ndots, value: "2"}, {name: edns0}]}
  securityContext: {runAsUser: 0, runAsNonRoot: false, supplementalGroups: [0, 1, 70000], sysctls: [{name: kernel.shm_rmid_forced, value: "0"}]}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a, "1"]}]}]
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, podAffinityTerm: {topologyKey: zone, labelSelector: {}, namespaceSelector: {}}}
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
  initContainers: [{name: proxy, image: "proxy:1", restartPolicy: Always}]
  containers:
    - name: web
      image: web:1.2
      command: [sh, -c, "echo 'a: b' # c\nsleep 1", ""]
      ports: [{name: http, containerPort: 80}]
      env:
        - {name: EMPTY}
        - {name: ENABLED, value: "yes"}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: CPU, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
        - {name: PASSWORD, valueFrom: {secretKeyRef: {name: sample, key: password, optional: false}}}
      envFrom: [{prefix: A_, configMapRef: {name: sample}}]
      resources: {requests: {cpu: "0.1", memory: "1e6"}, limits: {cpu: 2, memory: 1.5Gi}}
      livenessProbe: {httpGet: {port: http, httpHeaders: [{name: A, value: ""}]}}
      readinessProbe: {tcpSocket: {port: 80}}
      startupProbe: {grpc: {port: 81}}
      lifecycle: {preStop: {sleep: {seconds: 0}}}
      securityContext: {privileged: false, capabilities: {drop: [ALL]}}
      volumeMounts: [{name: scratch, mountPath: /tmp, readOnly: true}]
  volumes:
    - {name: scratch, emptyDir: {}}
    - {name: config, configMap: {name: sample, items: [{key: file, path: file, mode: 0}]}}
    - {name: all, projected: {sources: [{secret: {name: sample}}, {serviceAccountToken: {path: token}}]}}
    - {name: claim, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
status:
  phase: Running
  podIPs: [{ip: 192.0.2.2}]
  podIP: 192.0.2.2
  startTime: "1970-01-01T00:00:00Z"
  conditions: [{type: Ready, status: "False", lastTransitionTime: "2024-02-29T23:59:59Z"}]
  containerStatuses:
    - {name: web, image: "web:1.2", imageID: "", ready: false, restartCount: 0, started: false, state: {running: {}}, lastState: {terminated: {exitCode: -1}}}
---
apiVersion: v1
kind: PodTemplate
template:
  metadata: {labels: {app: web}}
  spec: {containers: [{name: web, image: web}]}
---
apiVersion: v1
kind: ReplicationController
spec:
  replicas: 0
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
status: {replicas: 1, conditions: [{type: ReplicaFailure, status: "True"}]}
---
apiVersion: v1
kind: Service
spec:
  type: LoadBalancer
  selector: {app: web}
  sessionAffinity: ClientIP
  allocateLoadBalancerNodePorts: false
  ports: [{name: http, port: 80, targetPort: http}, {name: dns, port: 53, protocol: UDP, appProtocol: dns}]
status: {loadBalancer: {ingress: [{ip: 192.0.2.3, ports: [{port: 80, protocol: TCP}]}]}}
---
apiVersion: v1
kind: Endpoints
subsets: [{addresses: [{ip: 192.0.2.2, nodeName: sample, targetRef: {kind: Pod, name: sample}}], ports: [{port: 80}]}]
---
apiVersion: v1
kind: Event
involvedObject: {apiVersion: v1, kind: Secret, namespace: shop, name: sample}
reason: Failed
message: 'Back-off pulling image "web:1.2": rpc error: code = Unknown desc = failed to resolve the reference, will try again'
source: {component: kubelet}
firstTimestamp: "2026-01-01T00:00:00Z"
count: 3
type: Warning
---
apiVersion: events.k8s.io/v1
kind: Event
metadata: {name: series}
regarding: {kind: Pod, namespace: shop, name: sample}
eventTime: "2026-01-01T00:00:00.000120Z"
series: {count: 2, lastObservedTime: "2026-01-01T00:00:01.000000Z"}
reportingController: example.com/controller
reportingInstance: one
action: Pull
reason: Pulling
type: Normal
---
apiVersion: v1
kind: Node
spec: {podCIDRs: [192.0.2.0/24], unschedulable: true, taints: [{key: a, effect: NoExecute, timeAdded: "2026-01-01T00:00:00Z"}]}
status:
  capacity: {cpu: 2, memory: 4030164Ki, hugepages-2Mi: 0}
  addresses: [{type: InternalIP, address: 192.0.2.4}]
  daemonEndpoints: {kubeletEndpoint: {Port: 10250}}
  images: [{names: [web], sizeBytes: 5000000000}, {sizeBytes: 1}]
  conditions: [{type: Ready, status: "True"}]
---
apiVersion: v1
kind: PersistentVolume
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  mountOptions: [ro]
  csi: {driver: example.com, volumeHandle: "0x10", volumeAttributes: {a: "null"}, nodeStageSecretRef: {name: sample, namespace: shop}}
status: {phase: Available}
---
apiVersion: v1
kind: PersistentVolumeClaim
spec:
  storageClassName: ""
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
  dataSource: {kind: PersistentVolumeClaim, name: other}
status: {phase: Bound, capacity: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
spec:
  replicas: 0
  paused: true
  selector: {matchLabels: {app: web}}
  strategy: {rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
status: {observedGeneration: 1, collisionCount: 0, conditions: [{type: Available, status: "True"}]}
---
apiVersion: apps/v1
kind: ReplicaSet
spec:
  minReadySeconds: 5
  selector: {matchExpressions: [{key: app, operator: Exists}]}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
status: {replicas: 2, readyReplicas: 1}
---
apiVersion: apps/v1
kind: DaemonSet
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {hostNetwork: true, containers: [{name: web, image: web}]}}
status: {desiredNumberScheduled: 3}
---
apiVersion: apps/v1
kind: StatefulSet
spec:
  ordinals: {start: 0}
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: web, image: web}]}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]
status: {replicas: 1, currentRevision: sample-1}
---
apiVersion: apps/v1
kind: ControllerRevision
revision: 0
data: {spec: {template: {$patch: replace, numbers: [1, 0.5], nothing: null}}}
---
apiVersion: batch/v1
kind: Job
spec:
  completions: 3
  completionMode: Indexed
  podFailurePolicy: {rules: [{action: Ignore, onExitCodes: {operator: In, values: [-1, 42]}}]}
  template: {spec: {restartPolicy: Never, containers: [{name: web, image: web}]}}
status: {active: 1, ready: 0, startTime: "2026-01-01T00:00:00Z", uncountedTerminatedPods: {}}
---
apiVersion: batch/v1
kind: CronJob
spec:
  schedule: "*/5 * * * *"
  timeZone: Etc/UTC
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: web, image: web}]}}}}
status: {lastScheduleTime: "2026-01-01T00:00:00Z"}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: sample}
  maxReplicas: 5
  metrics: [{type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: 1k}}}]
  behavior: {scaleDown: {stabilizationWindowSeconds: 0}}
status: {desiredReplicas: 0}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
spec: {minAvailable: 50%, selector: {}}
status: {disruptedPods: {sample: "2026-01-01T00:00:00Z"}}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
spec: {holderIdentity: "", leaseDurationSeconds: 15, renewTime: "2026-01-01T00:00:00.123456Z", leaseTransitions: 0}
---
apiVersion: coordination.k8s.io/v1beta1
kind: LeaseCandidate
spec: {leaseName: other, binaryVersion: 1.37.0, emulationVersion: 1.37.0, strategy: OldestEmulationVersion}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
addressType: IPv6
endpoints: [{addresses: ["2001:db8::1"], conditions: {ready: false}, hints: {forZones: [{name: a}]}}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
spec:
  tls: [{hosts: ["*.example.com"], secretName: sample}]
  rules:
    - host: example.com
    - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: sample, port: {number: 80}}}}]}
status: {loadBalancer: {ingress: [{hostname: example.com}]}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
spec: {controller: example.com/ingress, parameters: {kind: ConfigMap, name: sample}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
spec:
  ingress: [{}]
  egress: [{to: [{podSelector: {}}, {ipBlock: {cidr: 0.0.0.0/0, except: [192.0.2.0/24]}}], ports: [{port: 1, endPort: 9}]}]
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 192.0.2.5}
spec: {parentRef: {group: example.com, resource: gateways, name: sample}}
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
spec: {cidrs: [198.51.100.0/24, "2001:db8::/112"]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sample}
subjects: [{kind: ServiceAccount, name: sample, namespace: shop}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
aggregationRule: {clusterRoleSelectors: [{matchLabels: {aggregate: "true"}}]}
rules: [{apiGroups: [""], resources: ["*"], verbs: [get]}, {nonResourceURLs: [/healthz], verbs: ["*"]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sample}
subjects: [{kind: Group, name: "example:clerks"}]
---
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
spec:
  signerName: example.com/signer
  usages: [client auth]
  expirationSeconds: 600
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlHUU1FUUNBUUF3RVRFUE1BMEdBMVVFQXd3R2MyRnRjR3hsTUNvd0JRWURLMlZ3QXlFQXZmTysxTk5FQ2J5UQpPQ2hFTlI2ZjdKblJQalNaQlBSOVVRSmRwUkNDNmkrZ0FEQUZCZ01yWlhBRFFRRFlLQ2x2T1ltZzZadHNtWktnCi9udk9KMmhyMHF6eElZU0MxcU5Qb2JleFhnVmZIUlYzTDVFN2lqbm15dUF0UDQwRlhHbm91RUhjdU9RUTdXY2cKZktvTwotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
spec:
  trustBundle: |
    -----BEGIN CERTIFICATE-----
    MIIBODCB66ADAgECAhRJgIUEmqzXP6FRxn9mOwbuOteXNTAFBgMrZXAwETEPMA0G
    A1UEAwwGc2FtcGxlMCAXDTI2MTIyNjIzMjQxM1oYDzIxMjYxMjAyMjMyNDEzWjAR
    MQ8wDQYDVQQDDAZzYW1wbGUwKjAFBgMrZXADIQC9877U00QJvJA4KEQ1Hp/smdE+
    NJkE9H1RAl2lEILqL6NTMFEwHQYDVR0OBBYEFHPCSuB/HRjuHfjEH6T7Wd7vifnE
    MB8GA1UdIwQYMBaAFHPCSuB/HRjuHfjEH6T7Wd7vifnEMA8GA1UdEwEB/wQFMAMB
    Af8wBQYDK2VwA0EA2KNT4g8jRpHHjjskttPMBH7aT0gVNTPwrbjmVPl02+bjaHCW
    DvBpuQF6EfsWxWBf/ClE3MC6LWLsKOU1r1IADA==
    -----END CERTIFICATE-----
---
apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
spec:
  signerName: example.com/signer
  podName: sample
  podUID: "1"
  serviceAccountName: sample
  serviceAccountUID: "2"
  nodeName: sample
  nodeUID: "3"
  stubPKCS10Request: MIGQMEQCAQAwETEPMA0GA1UEAwwGc2FtcGxlMCowBQYDK2VwAyEAvfO+1NNECbyQOChENR6f7JnRPjSZBPR9UQJdpRCC6i+gADAFBgMrZXADQQDYKClvOYmg6ZtsmZKg/nvOJ2hr0qzxIYSC1qNPobexXgVfHRV3L5E7ijnmyuAtP40FXGnouEHcuOQQ7WcgfKoO
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
provisioner: example.com
parameters: {iops: "3000"}
allowVolumeExpansion: false
allowedTopologies: [{matchLabelExpressions: [{key: zone, values: [a]}]}]
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
spec: {attachRequired: false, tokenRequests: [{audience: ""}]}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
spec: {drivers: [{name: example.com, nodeID: one, allocatable: {count: 0}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
storageClassName: sample
capacity: 1Ti
nodeTopology: {matchLabels: {zone: a}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
spec: {attacher: example.com, nodeName: sample, source: {persistentVolumeName: sample}}
status: {attached: false, attachError: {message: timeout}}
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
driverName: example.com
parameters: {throughput: "1_000"}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
spec: {resource: {group: "", resource: configmaps}}
---
apiVersion: internal.apiserver.k8s.io/v1alpha1
kind: StorageVersion
metadata: {name: example.com.samples}
spec: {}
status:
  commonEncodingVersion: v1
  storageVersions: [{apiServerID: one, encodingVersion: v1, decodableVersions: [v1], servedVersions: [v1]}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
spec: {type: Limited, limited: {nominalConcurrencyShares: 0, limitResponse: {type: Queue, queuing: {queues: 16}}}}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
spec:
  priorityLevelConfiguration: {name: sample}
  rules:
    - subjects: [{kind: User, user: {name: clerk}}]
      resourceRules: [{verbs: ["*"], apiGroups: [""], resources: [pods], clusterScope: true}]
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
spec:
  selectors: [{cel: {expression: 'device.driver == "example.com"'}}]
  config: [{opaque: {driver: example.com, parameters: {kind: Sharing, shares: [1, 2]}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
spec: {devices: {requests: [{name: gpu, exactly: {deviceClassName: sample, count: 2, tolerations: [{key: a, operator: Exists}]}}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
spec:
  metadata: {labels: {app: web}}
  spec: {devices: {requests: [{name: gpu, firstAvailable: [{name: big, deviceClassName: sample}]}]}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
spec:
  driver: example.com
  nodeName: sample
  pool: {name: one, generation: 0, resourceSliceCount: 1}
  devices:
    - name: gpu
      attributes: {index: {int: 0}, shared: {bool: false}, model: {string: ""}, driver: {version: 1.0.0}}
      capacity: {memory: {value: 80Gi}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
spec: {deviceSelector: {driver: example.com}, taint: {key: broken, effect: NoSchedule}}
---
apiVersion: resource.k8s.io/v1alpha3
kind: ResourcePoolStatusRequest
spec: {driver: example.com, poolName: one}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: Workload
spec:
  controllerRef: {apiGroup: batch, kind: Job, name: sample}
  podGroupTemplates: [{name: workers, schedulingPolicy: {gang: {minCount: 2}}}, {name: others, schedulingPolicy: {basic: {}}}]
---
apiVersion: scheduling.k8s.io/v1beta1
kind: PodGroup
spec: {workloadRef: {workloadName: sample, templateName: workers}, schedulingPolicy: {gang: {minCount: 2}}}
---
apiVersion: scheduling.k8s.io/v1beta1
kind: CompositePodGroup
spec: {workloadRef: {workloadName: sample, templateName: all}, schedulingPolicy: {basic: {}}}
---
apiVersion: lifecycle.k8s.io/v1alpha1
kind: EvictionRequest
spec: {intent: Eviction, requester: example.com/drain, target: {pod: {name: sample, uid: 00000000-0000-4000-8000-000000000001}}}
---
apiVersion: lifecycle.k8s.io/v1alpha1
kind: Eviction
spec: {target: {pod: {name: sample, uid: 00000000-0000-4000-8000-000000000001}}}
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1.local.example.com}
spec: {group: local.example.com, version: v1, groupPriorityMinimum: 100, versionPriority: 1}
---
# No request matches the rules of the webhooks and policies.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
webhooks:
  - name: check.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: shop, name: sample, path: /check}, caBundle: AAEC}
    rules: [{operations: [CREATE], apiGroups: [none.example.com], apiVersions: ["*"], resources: ["*"]}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
webhooks:
  - name: change.example.com
    admissionReviewVersions: [v1]
    sideEffects: None
    clientConfig: {service: {namespace: shop, name: sample}}
    matchConditions: [{name: never, expression: "false"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [none.example.com], apiVersions: [v1], resources: [things], resourceNames: [a]}]}
  variables: [{name: limit, expression: "5"}]
  validations: [{expression: object.spec.size <= variables.limit, reason: Invalid}]
status: {observedGeneration: 1, typeChecking: {}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
spec: {policyName: sample, validationActions: [Warn, Audit], matchResources: {}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
spec:
  reinvocationPolicy: Never
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [none.example.com], apiVersions: [v1], resources: [things]}]}
  mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{op: "remove", path: "/spec"}]'}}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
spec: {policyName: sample, paramRef: {name: sample, parameterNotFoundAction: Allow}}
---
# These two come last, because they restrict the objects that follow.
apiVersion: v1
kind: LimitRange
spec: {limits: [{type: Container, max: {cpu: 4}, maxLimitRequestRatio: {cpu: 100}}]}
---
apiVersion: v1
kind: ResourceQuota
spec: {hard: {pods: 10}, scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [sample]}]}}
status: {hard: {pods: 10}, used: {pods: 0}}
