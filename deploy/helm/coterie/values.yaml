image:
  # Required. No image is published, so build the Dockerfile and push the result to your registry.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of seeds. Three tolerate one failure, and five tolerate two.
replicas: 3
# A change of `replicas` does not add or remove a seed. Run seed-add or seed-remove first, then set this value to the
# new number too. Otherwise `helm upgrade` fails.
confirmReplicas: 0
# `helm upgrade` fails while a seed is not ready, unless this value is the number of the new revision. The error gives
# that number, which applies to one upgrade only.
forceRevision: 0

# A seed's address is POD.SERVICE.NAMESPACE.svc.CLUSTER_DOMAIN:PORT. It cannot change after the installation.
clusterDomain: cluster.local
ports:
  # Raft, sessions of peers, and operator commands.
  cluster: 5011
  # /health, /ready and /metrics, without authentication.
  monitor: 9011
  # The HTTP API and the web page. They listen on 127.0.0.1, for `kubectl port-forward`.
  http: 8080
# Use "[::]" if the pods have IPv6 addresses.
bindAddress: 0.0.0.0

secure:
  # Required. A Secret with the output of `coterie keygen`: config.csv and one key file per seed. Set it at the
  # installation. The seeds then accept backups and changes from other pods that have an operator's token or a seed's key.
  existingSecret: ""
# Runs the seeds without keys, so that any pod that can reach them can join and read. It has no effect with a Secret.
insecure: false

# Variables of docs/reference/cli.md. They also apply to commands run by `kubectl exec`. An empty value unsets one.
env:
  # The longest lease. A dead pod's work moves after this time, and a pod may pause for almost as long.
  COTERIE_LEASE: 10s

# The claims remain after `helm uninstall`. Kubernetes does not allow a later change of these values.
storage:
  size: 1Gi
  # The default is the cluster's default class.
  className: ""

# There is no CPU limit, because a throttled seed answers late.
resources:
  requests:
    cpu: 100m
    memory: 128Mi

# The time for which a started seed counts as not ready, so that rolling updates and node drains pause after each seed.
# Keep it above the time for which the cluster's DNS caches an address. Peers then find one restarted seed before the
# next one stops.
minReadySeconds: 35

# `required` puts each seed on a node of its own. `preferred` also works with fewer nodes than seeds.
antiAffinity: required
nodeSelector: {}
tolerations: []
# To put each seed into a zone of its own, a constraint needs `minDomains`, as in deploy/helm/production.yaml.
topologySpreadConstraints: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}

disruptionBudget:
  enabled: true

metrics:
  # Adds prometheus.io/scrape, prometheus.io/port and prometheus.io/path to the pods.
  annotations: false
  # Needs the Prometheus Operator.
  podMonitor:
    enabled: false
    labels: {}
    interval: 15s

# The group in fsGroup gives the seed access to its volume and its key.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
  # Lets the group send ICMP, with which a seed records whether a suspect's host is up. A seed also works without it.
  sysctls:
    - name: net.ipv4.ping_group_range
      value: 65532 65532
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
