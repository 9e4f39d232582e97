# docs/cluster/kubernetes.md explains the procedures. All objects are named after the release, or after nameOverride.
nameOverride: ""
# For a chart that depends on this one. With false there are no objects, so an upgrade removes the pods, and keeps their volumes.
enabled: true

# No image is published. Build one in the root of the repository, and push it to your registry:
#   docker build -f deploy/Containerfile -t REGISTRY/bourse:TAG . && docker push REGISTRY/bourse:TAG
image:
  repository: "" # REGISTRY/bourse
  tag: "" # default: the chart's appVersion
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of pods: 0, 1, or 3 to 64. Pods that a lower number takes away leave the cluster first. With 0 all stop, and stay members.
replicas: 3
# How many of them vote: 3, 5 or 7, or 1 for a single pod. Changing it restarts the pods, one at a time.
voters: 3
# Keeps the new features of a release off, so that all pods can be rolled back. Set it with the upgrade, and lift it when you are sure.
holdFeatures: false

secret:
  # A Secret with the keys `secret`, `login` (USER:PASSWORD), and during a rotation `previous-secret`. If this is empty, the chart
  # generates one. Set it for `helm template` and Argo CD, which cannot read what they generated before.
  existing: ""

# The volume of each pod. Kubernetes refuses a change of these; docs/cluster/kubernetes.md has the steps to enlarge the volumes.
storage:
  size: 20Gi
  className: "" # default: that of the Kubernetes cluster

# With limits.memory, bourse-node tells Go that limit.
resources:
  requests: {cpu: 250m, memory: 1Gi}

zones:
  # Where a pod gets its zone from.
  #   auto   its label topology.kubernetes.io/zone, or else that of its Node, or else the Node's name. This creates a ClusterRole.
  #   label  only its own label, which Kubernetes sets from 1.35 on. A pod without that label does not start.
  #   none   it has none, so the replicas of a queue may all be in one zone.
  source: auto
  # DoNotSchedule enforces an even spread, and needs the label on the Nodes.
  whenUnsatisfiable: ScheduleAnyway
# Set this to false only for a trial on fewer machines than pods.
onePodPerHost: true

# A stopping pod waits for its turn, or moves its replicas away, for this long minus 60 seconds.
terminationGracePeriodSeconds: 600
# A rolling update goes on when the new pod has been ready for this long, so that a release which soon crashes stops it.
minReadySeconds: 10
# That of the StatefulSet, such as {type: OnDelete} or {rollingUpdate: {partition: 2}}.
updateStrategy: {}

ports: {raft: 7000, clients: 7001, ui: 8080, probes: 8081}
service:
  type: ClusterIP
  annotations: {}
ui:
  # The web UI and the HTTP API listen only on the pod's loopback, for `kubectl port-forward`. This adds them to the Service, for an
  # Ingress that terminates TLS.
  expose: false
  insecure: false # expose needs it, since the login and the messages then cross the pod network without TLS

metrics:
  annotations: true # prometheus.io/scrape on the pods
  # These need the Prometheus operator.
  serviceMonitor: false
  rules: "" # the text of a PrometheusRule: --set-file metrics.rules=admin/monitoring/alerts.yml
  labels: {} # by which your Prometheus selects those two objects

backup:
  # The claim may stay Pending until the first backup, and `helm --wait` then waits for it.
  enabled: false
  schedule: "0 3 * * *"
  keep: 7
  timeoutSeconds: 21600
  resources:
    requests: {cpu: 100m, memory: 128Mi}
  existingClaim: "" # default: a new claim, which `helm uninstall` keeps
  size: 100Gi
  className: ""

amqp:
  enabled: false
  loginsSecret: "" # a Secret with the key `logins`, one USER:PASSWORD per line; also beside definitionsSecret
  tlsSecret: "" # a Secret of the type kubernetes.io/tls; the port is then 5671
  insecure: false # allows port 5672, without TLS
  management: false # adds RabbitMQ's management API, read-only, on port 15672, or with tlsSecret on 15671
# A Secret with the key `definitions.json`, which holds RabbitMQ's export. Backups then need an administrator named `cli` in it.
definitionsSecret: ""

# Replaces the data of the cluster. While `action` is set, only one pod runs. Follow the steps in docs/cluster/kubernetes.md.
restore:
  id: "" # new for each restore, import or recovery; it may stay afterwards
  action: "" # restore, import or recover
  pod: 0 # the ordinal of the pod that does it
  claim: "" # the volume with the source; for restore the default is that of the backups
  path: "." # the source on that volume; for restore, a directory stands for its newest backup
  survivors: [] # for recover: the ordinals of the other pods whose volumes have survived
  confirm: false # for recover: accepts what the report says may be lost
  undo: "" # the id of a restore, import or recovery that all pods undo at their start; it may stay afterwards

# An application that embeds a node, such as replicate/examples/kubernetes. It runs in place of `bourse-node serve`, and `image` still
# provides the preStop hook, backups and restores.
app:
  image: "" # with its tag
  command: []
  args: []
  ports: [] # for the Service too, such as {name: web, containerPort: 9000}

# More variables. Every flag of `bourse-node help serve` has one, such as {name: BOURSE_MEMORY_LIMIT, value: 2GiB}.
# One in env replaces the chart's variable of its name; one in envFrom does not.
env: []
envFrom: []
volumes: []
volumeMounts: []
# More containers, as Kubernetes defines them. The init containers run before those of the chart. Sidecars get SIGTERM while the node still
# waits for its turn to stop, so make a network proxy an init container with `restartPolicy: Always`.
initContainers: []
sidecars: []
# Their fields replace those of the chart's probes, as in {failureThreshold: 10} or {httpGet: {path: /ready, port: web}}.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}

podAnnotations: {}
podLabels: {}
serviceAccount:
  create: true # with false, the chart binds its roles to an existing account
  name: "" # default: that of the release; if it is set, backups use it too
serviceAccountAnnotations: {}
nodeSelector: {}
affinity: {} # onePodPerHost adds its term to this; backups get only the nodeAffinity
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
