# false renders nothing, for use as the `condition` of a dependency.
enabled: true

# cluster, sentinel or standalone. It cannot be changed later.
mode: cluster

image:
  # Build the image from the Dockerfile and push it to your registry.
  repository: russet
  # Leave it empty if the repository ends with a digest.
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

# A cluster has `shards` masters, a Sentinel group one. Lowering either value with `helm template | kubectl apply`,
# Kustomize or a selective sync of Argo CD loses keys: follow "Shrinking without Helm's hooks" in
# docs/operations/kubernetes.md.
shards: 3
replicasPerShard: 1

shrink:
  # Before an upgrade or a rollback deletes pods of a cluster, a Job moves their slots and roles to the other pods. If
  # it fails, Helm deletes no pod. With false, you run `russet cluster remove-node` first, or lose those pods' data.
  enabled: true
  # Continue even if the remaining masters must evict keys.
  allowEviction: false
  timeoutSeconds: 3600

# A second container creates the cluster, and adds new pods and those that lost their volume. With false, a Job creates
# the cluster, and you run `russet cluster add-node`. That Job runs again whenever its definition changes.
autoJoin: true
# Replaces that container's 100m of CPU and 64Mi of memory, and those of the Job that shrinks the cluster.
joinResources: {}
# When a pod starts, that container evens out the masters over the machines by graceful failovers. So does the Job.
spreadMasters: true
# A master whose pod is back within this time gets its role again (cluster-failback-window). 0 leaves the directive
# to `config`.
failbackWindowSeconds: 300

zones:
  # Spread servers and sentinels over the machines' topology.kubernetes.io/zone, and make each server report its zone.
  # It needs Kubernetes 1.35, or a feature gate. For a running release, follow "Enabling zones for a running release"
  # in docs/reference/kubernetes-details.md.
  enabled: false
  # The zones that servers and sentinels may use, such as [eu-west-1a, eu-west-1b, eu-west-1c]. Without this list, one
  # machine in a further zone can leave every restarted pod pending. A change causes a rolling restart.
  names: []
  # DoNotSchedule leaves a pod pending if it would make the zones uneven. ScheduleAnyway only prefers even zones.
  whenUnsatisfiable: DoNotSchedule

proxy:
  # Adds the Service NAME-proxy, which presents a cluster as one standalone server to clients without cluster support.
  # A change of this value or the next causes a rolling restart.
  enabled: false
  # proxy-split-transactions: split a transaction without WATCH or scripts by slot, and give up atomicity across slots.
  splitTransactions: false
  service:
    type: ClusterIP
    annotations: {}

sentinel:
  # The quorum is a majority of them.
  replicas: 3
  # It cannot be changed later.
  masterName: mymaster
  downAfterMilliseconds: 5000
  failoverTimeout: 30000
  # Further lines of sentinel.conf. A sentinel stores its settings, so restore a default explicitly.
  config: ""
  volumeSize: 1Gi
  affinity: {}
  resources:
    requests: { cpu: 50m, memory: 64Mi }
    limits: { memory: 128Mi }

relay:
  # Adds the Service NAME-relay, which connects clients without Sentinel support to a Sentinel group's current master.
  enabled: false
  # They run on different machines, if there are enough.
  replicas: 2
  # For each relay. The master's maxclients limits the sum.
  maxClients: 10000
  # Replaces a request of 100m of CPU and 64Mi of memory, and a limit of 512Mi.
  resources: {}
  service:
    type: ClusterIP
    annotations: {}

invalidator:
  # Runs `russet invalidator`, which deletes cached keys when their rows change in a database.
  enabled: false
  # Its file, without `cache` and `master_name`, and without passwords; see docs/applications/invalidator.md.
  config: ""
  # A Secret whose keys become its environment, such as PGPASSWORD or MYSQL_PWD.
  existingSecret: ""
  # One works, and the others wait.
  replicas: 2
  # Replaces a request of 100m of CPU and 64Mi of memory, and a limit of 512Mi.
  resources: {}

auth:
  # Empty values are generated on installation and kept on upgrades. Tools that only render the chart, such as
  # `helm template` and Argo CD, cannot keep them: set both, or use existingSecret. To change the password, follow
  # docs/operations/kubernetes.md: a new value alone locks out the pods that restart.
  password: ""
  busSecret: ""
  # A Secret whose key password.conf sets requirepass, masterauth and cluster-bus-secret.
  existingSecret: ""
  # ACL users, each with `password` or `passwordHash` (SHA-256 in hex). A change causes a rolling restart.
  #   shop: { passwordHash: HASH, rules: "~shop:* &shop:* +@all -@admin" }
  users: {}

tls:
  # A Secret with tls.crt, tls.key and ca.crt. Enables TLS for clients, replication and the cluster bus. The certificate
  # must be valid for both server and client authentication, and name NAME.NAMESPACE.svc, *.NAME-nodes.NAMESPACE.svc and,
  # with sentinels, *.NAME-sentinel.NAMESPACE.svc. With the proxy or the relay, it must also name
  # NAME-proxy.NAMESPACE.svc or NAME-relay.NAMESPACE.svc.
  existingSecret: ""
  # Require certificates from clients.
  authClients: false

# A size, or a percentage of the memory limit such as "75%". See docs/operations/sizing.md for the highest shares.
maxmemory: 1gb
resources:
  requests: { cpu: 500m, memory: 1536Mi }
  limits: { memory: 1536Mi }

# Further lines of russet.conf. A change causes a rolling restart.
config: ""

persistence:
  # false keeps the data only in memory and on the replicas. These values cannot be changed later.
  enabled: true
  # Allow 2.2 x maxmemory for saves, or 3.2 x with an AOF, plus the memory limit for spilled replies.
  size: 4Gi
  # Empty selects the default class, and "-" none.
  storageClass: ""

backup:
  # A CronJob writes dated backups to the volume NAME-backups, which `helm uninstall` keeps.
  enabled: false
  schedule: "0 3 * * *"
  keep: 7
  # Allow keep + 2 times the data of all masters.
  size: 32Gi
  # Empty selects the default class, and "-" none.
  storageClass: ""
  # A PersistentVolumeClaim to use instead.
  existingClaim: ""
  # A Job that takes longer, with its upload and retries, is aborted. The next backup waits for it until then.
  timeoutSeconds: 21600
  # Replaces 100m of CPU and 256Mi of memory. The tool needs up to three times the memory of the largest key.
  resources: {}
  upload:
    # The CronJob also copies each backup to object storage with rclone. It never deletes or replaces an object.
    enabled: false
    # REMOTE:BUCKET or REMOTE:BUCKET/PATH. The release's backups go below it, under NAME.NAMESPACE.svc.
    remote: ""
    # A Secret whose key rclone.conf defines that remote, with its credentials.
    existingSecret: ""
    image: docker.io/rclone/rclone:1.75.2
    # Replaces 100m of CPU and 512Mi of memory.
    resources: {}

networkPolicy:
  # Admit only the nodes to the bus port. A relay admits only its own port, and the tunnels of Linkerd and Istio. A
  # cluster's nodes do not admit those tunnels: see "Service meshes" in docs/operations/kubernetes.md.
  enabled: true

serviceMesh:
  # Set this if sidecars or other TCP proxies carry the traffic between a cluster's pods. A crashed master is then
  # replaced only after cluster-node-timeout, because a dead proxy looks the same. A change causes a rolling restart.
  enabled: false

service:
  # Only a standalone server is usable from outside Kubernetes. In the other modes, see `proxy` and `relay`.
  type: ClusterIP
  annotations: {}

serviceMonitor:
  # Requires the Prometheus Operator.
  enabled: false
  # A Secret with the keys username and password, of a user in auth.users who has the rule +info.
  existingSecret: ""
  interval: 30s
  # The labels by which your Prometheus selects monitors, such as `release: prometheus`.
  labels: {}

# These cannot be changed later. Names are truncated to 50 characters, or to 43 in Sentinel mode. Set fullnameOverride if
# two releases in a namespace would get the same name.
nameOverride: ""
fullnameOverride: ""

commonLabels: {}
commonAnnotations: {}
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
serviceAccountName: ""
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Replaces the spread across machines. A missing labelSelector is filled in. `zones` adds its constraint to this list.
topologySpreadConstraints: []
# These replace the defaults: user 1000, a read-only root and no capabilities. OpenShift assigns the user and the group
# itself, and needs `podSecurityContext: { runAsNonRoot: true, seccompProfile: { type: RuntimeDefault } }`.
podSecurityContext: {}
securityContext: {}
# The time for a failover and the final save. A pod that needs less exits earlier.
terminationGracePeriodSeconds: 600
# Timing of the probes, such as `periodSeconds: 10`. In Sentinel mode, the readiness probe's initialDelaySeconds and
# successThreshold give the sentinels time between the steps of a rolling restart.
livenessProbe: {}
readinessProbe: {}
