image:
  # Build the image from the Dockerfile and push it to your registry.
  repository: russet
  tag: latest
  pullPolicy: IfNotPresent
  pullSecrets: []

# These determine the number of pods, and the cluster that the installation creates. After raising them, run
# `russet cluster add-node`. Before lowering them, run `russet cluster remove-node` on the highest-numbered pods.
shards: 3
replicasPerShard: 1

auth:
  # Empty values are generated on installation and kept on upgrades. Tools that only render the chart, such as
  # `helm template` and Argo CD, cannot keep them: set both, or use existingSecret.
  password: ""
  busSecret: ""
  # A Secret whose key password.conf sets requirepass, masterauth and cluster-bus-secret.
  existingSecret: ""

tls:
  # A Secret with tls.crt, tls.key and ca.crt. Enables TLS for clients, replication and the cluster bus. The certificate
  # must be valid for both server and client authentication.
  existingSecret: ""
  # Require certificates from clients.
  authClients: false

# A size, or a percentage of the memory limit such as "75%". Keep the limit at 1.25 x maxmemory + 64 MB or more.
maxmemory: 1gb
resources:
  requests: { cpu: 500m, memory: 1536Mi }
  limits: { memory: 1536Mi }

# Further lines of russet.conf. A change causes a rolling restart.
config: ""

persistence:
  size: 4Gi
  storageClass: ""

networkPolicy:
  # Admit only the nodes to the bus port.
  enabled: true

podAnnotations: {}
nodeSelector: {}
tolerations: []
affinity: {}
