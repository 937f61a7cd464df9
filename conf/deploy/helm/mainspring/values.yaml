replicaCount: 3
# Confirms a step down to one or two pods. Run `mainspring ctl cluster leave --wait` in the other pods first, or the quorum is lost.
allowScaleBelowThree: false
# ValidatingAdmissionPolicies that refuse that step from kubectl too, and refuse or pause a rollout while a pod is not ready. They need
# cluster-wide rights. auto: if zones.enabled, which needs those rights as well.
admissionPolicy: auto

image:
  repository: localhost/mainspring
  tag: ""    # empty: dev, the tag that ./dev image gives
  pullPolicy: IfNotPresent
  pullSecrets: []

nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local

# secure: clients need credentials, and the API is served over TLS only. legacy: EMQX's open defaults.
profile: secure

# Broker settings, as a map or as HOCON text. They override what the chart sets. A change restarts the pods one by one.
config: {}
# Runs `mainspring check` before an upgrade, and in each pod of a new revision. An error stops the upgrade.
checkConfig: true
# Finishes an upgrade: the cluster rises to this feature level once all pods support it. Earlier images then refuse the volumes.
# 0: an upgraded cluster runs at the level of the previous release, and `helm rollback` to that release stays possible.
featureLevel: 0
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# false: the chart refuses to generate a Secret. Set it for Argo CD and `helm template`, which would generate new ones each time.
generateSecrets: true

admin:
  # A Secret with the keys admin-password and backup-api-key (key:secret). Empty: the chart generates one and keeps it.
  existingSecret: ""

tls:
  # Certificate of the MQTT and API listeners: a Secret with tls.crt and tls.key, or a cert-manager issuer.
  # With neither, the chart generates a CA and a certificate and keeps them.
  server:
    existingSecret: ""
    issuerRef: {}
    extraDnsNames: []
    internalNames: true    # false: the certificate gets only extraDnsNames, as a public issuer requires
    # What Prometheus verifies: a name in the certificate, and the key of the Secret that holds its CA or its chain.
    apiName: ""            # empty: the headless Service; without internalNames, the first of extraDnsNames
    caKey: ""              # empty: ca.crt; without internalNames, tls.crt
  # Certificate of the links between nodes, likewise. Its CA must sign nothing else.
  link:
    existingSecret: ""
    issuerRef: {}
    caSecret: ""           # the Secret that holds the CA; empty: the one with the certificate
    caKey: ca.crt
  # CA of the clients: a Secret with ca.crt, or a cert-manager issuer that signs a new CA. With one of them, ports 8883
  # and 8084 require a client certificate, and its common name becomes the user name.
  deviceCA:
    existingSecret: ""
    issuerRef: {}
    caKey: ca.crt          # the key of existingSecret. All its certificates are trusted; of tls.crt, only the first

persistence:    # only the size can change in an existing release
  enabled: true
  size: 10Gi    # a larger size expands the claims; they never shrink
  storageClassName: ""
  accessMode: ReadWriteOnce

resources:
  requests: { cpu: 250m, memory: 512Mi }
  limits: { memory: 512Mi }

service:
  type: ClusterIP
  annotations: {}
  externalTrafficPolicy: ""
  loadBalancerSourceRanges: []
  # The ports of the client Service.
  ports: [mqtt, mqtts, ws, wss, dashboard]

# A second Service, NAME-internal, for applications and the API when the first one is a load balancer with few ports.
internalService:
  enabled: false
  type: ClusterIP
  annotations: {}
  ports: [mqtt, mqtts, ws, wss, dashboard]

# A further load balancer, NAME-public, with port 8883 only: for sites that reach the cluster over the internet.
publicService:
  enabled: false
  annotations: {}
  loadBalancerSourceRanges: []    # required; 0.0.0.0/0 admits everybody

serviceAccount:
  annotations: {}

podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
updateStrategy: RollingUpdate        # OnDelete: an upgrade restarts no pod, and a pod that you delete returns with it
minReadySeconds: 0                   # pause of a rolling update after each pod
terminationGracePeriodSeconds: 60    # all but the last 30 s are for the drain
canStopTimeoutSeconds: 60            # added to it: how long a pod first waits until the cluster can do without it

zones:
  # Spreads pods over zones, and sets cluster.availability_zone from the node's label. Needs a ClusterRole that reads nodes.
  enabled: true
  label: topology.kubernetes.io/zone
  whenUnsatisfiable: ScheduleAnyway

podDisruptionBudget:
  enabled: true

networkPolicy:
  # Only the release's own pods reach the link port. The lists name who reaches the others; empty means everybody.
  enabled: true
  clientsFrom: []
  apiFrom: []

metrics:
  labels: {}    # for the selectors of Prometheus
  serviceMonitor: { enabled: false, interval: 15s }
  prometheusRule: { enabled: false }
  grafanaDashboard: { enabled: false }

# A CronJob that saves an export of the cluster, such as { enabled: true, keep: 14 }. It takes the keys that are listed under `backup`.
export: {}

# An alias of `export`, and its defaults. A key that is set under `export` wins.
backup:
  enabled: false
  schedule: "17 2 * * *"
  keep: 7
  existingClaim: ""
  size: 10Gi
  storageClassName: ""
  # Also uploads each export to https://ACCOUNT.blob.core.windows.net/CONTAINER[/FOLDER], with the brokers' workload identity.
  azureBlobUrl: ""
  # Gives each broker a temporary volume of this size for export files. Without it, a file must fit on the data volume.
  stagingSize: ""
  # During a restore: the claim with the old release's exports; see docs/deploy/kubernetes.md.
  restoreClaim: ""

loadTest:
  # A Job that runs mainspring-bench against the Service; see docs/operate/load-testing.md.
  enabled: false
  scenario: |
    scenario = p2p
    duration = 60
    ssl = true
    cafile = /server/ca.crt
  existingSecret: ""
  existingClaim: ""
  resources:
    requests: { cpu: "1", memory: 512Mi }

autoscaling:
  # A target of 0 is not used. Connections and message rate need the rules in conf/deploy/prometheus/adapter-values.yaml.
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  cpuPercent: 70
  memoryPercent: 0
  connectionsPerPod: 0    # with TLS, at most one for each 50 kB of resources.limits.memory
  messagesPerSecondPerPod: 0
  behavior: {}    # of the HorizontalPodAutoscaler. By default: up by two pods a minute, down by one pod in ten minutes
