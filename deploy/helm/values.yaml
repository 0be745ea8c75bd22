# docs/operations/containers.md describes the installation. NAME is the name of the release, followed by
# "-diwan" unless it contains "diwan".

image:
  # No image is published yet. Build one with deploy/release, and push it to your own registry.
  repository: diwan
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# In a running cluster, a higher number needs settings.cluster.auto_join or `diwan cluster add`.
# Before you lower it, run `diwan cluster remove` for the last pods.
replicas: 3
# When a hook rejects an upgrade that would delete the pod of a voter: whenLowered, always or never.
# Argo CD needs `always`, because it renders the chart without access to the running StatefulSet.
checkVoters: whenLowered

# Clients are sent to NAME-N.NAME-nodes.NAMESPACE.svc, followed by this domain.
clusterDomain: cluster.local

# The chart creates no Secrets, so that no rendering can replace a token of a running cluster.
secrets:
  # The Secret whose key `token` authenticates the nodes. The default is NAME-token.
  clusterToken: ""
  # The Secret whose key `token` is XXL-JOB's access token. The default is NAME-job-token. If it
  # does not exist, executors cannot connect.
  jobToken: ""
  # The Secret whose key `password` is for the first user. The default is NAME-admin.
  firstUser: ""
  # Other Secrets to which `settings` refer. Each is mounted at /secrets/SECRET.
  mounted: []

# The nodes' settings, with the tables and keys of docs/reference/settings.md.
settings:
  bind: 0.0.0.0
  cluster:
    token_file: /token/token
    # Spreads the leaders over the pods again after a rolling restart.
    balance_leaders: true
    # With true, the cluster adds each pod that starts with an empty volume.
    auto_join: false
  log:
    format: json
  mq:
    # A subscription that no consumer has named for mq.unused_subscription_hours (72) stops keeping expired messages.
    release_unused_subscriptions: true
  probe:
    listen: 0.0.0.0:8791
  raft:
    # Two pods that have lost their volumes must not bootstrap a second cluster.
    begin_with_all: true
  security:
    # Turns the logins on.
    strict: true
    # Some protocols have no login. Narrow this to the networks of your pods and Kubernetes nodes.
    allow: [10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16, "fc00::/7"]

discovery:
  # With true, NAME-discovery and the external Services still lead to the pods without a majority.
  # They then also lead to pods that are down or are not members, so a starting client can fail.
  includeUnreadyPods: false

# For clients outside Kubernetes. Each pod gets the Service NAME-N-external, and sends all its
# clients to that address.
external:
  # One entry for each replica, in the order of the pods:
  #   - host: diwan-0.example.com   # the DNS name or IP address that leads to the Service
  #     annotations: {}             # of this pod's Service, such as its fixed address
  #     firstNodePort: 30100        # only with NodePort; the other ports follow it
  pods: []
  # LoadBalancer, NodePort, or ClusterIP behind a gateway of your own.
  serviceType: LoadBalancer
  serviceAnnotations: {}
  # The networks that a load balancer admits. They must also be in settings.security.allow.
  sourceRanges: []
  # With Cluster, the allow list sees the address of a Kubernetes node instead of the client's.
  trafficPolicy: Local

networkPolicy:
  # Closes the node port to everything but the chart's pods.
  enabled: false
  # These lists have the format of a NetworkPolicy's `from`. An empty one admits every source to the
  # client ports and the console, or to the probe port.
  clientsFrom: []
  monitoringFrom: []
  # Further sources for the node port.
  nodesFrom: []

console:
  # A Secret of the type kubernetes.io/tls. With it, the Service NAME-console serves the console.
  tlsSecret: ""
  serviceType: ClusterIP
  serviceAnnotations: {}

backup:
  # An s3:// URL, or a directory under /backups. Without a destination, no backups are made.
  destination: ""
  intervalMinutes: 1440
  keep: 7
  # A Secret with the keys AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, unless the pods have a role.
  credentialsSecret: ""
  # An existing claim that all pods can write to. It is mounted at /backups.
  claimName: ""

# The s3:// URL or the path under /backups of one backup. While it is set, the nodes are stopped,
# and the pod NAME-restore writes the backup to the first node's volume, which must be empty.
restoreFrom: ""
# Further options of `diwan restore`, such as [--until=latest, --key-file=/secrets/NAME/KEY].
# With --until, restoreFrom may also be the destination of the scheduled backups.
restoreOptions: []
# The value that restoreFrom is going to have. The pod NAME-verify checks that it can be restored
# with restoreOptions. The nodes keep running.
verifyFrom: ""

# Kubernetes does not allow a change of these values after the installation.
storage:
  size: 20Gi
  className: ""
  # With a size, the queue gets its own volume, so that its writes do not delay the other logs.
  queue:
    size: ""
    className: ""

placement:
  # Turn this off only for a trial on fewer hosts than pods.
  onePodPerHost: true
  # With DoNotSchedule, a pod stays pending rather than making the zones uneven. Every host then
  # needs the label topology.kubernetes.io/zone.
  whenZonesAreUneven: ScheduleAnyway
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""

resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 2Gi }

securityContext:
  # With true, the pods name no user and no group instead of 10001. OpenShift requires that.
  platformAssignsIds: false
  # Keys that are added to the contexts of the pods and the containers, or replace the chart's.
  pod: {}
  container: {}

serviceAccountName: ""
# Labels of all objects, and further ones of the pods. The label `app` belongs to the chart.
labels: {}
podLabels: {}
podAnnotations: {}
# Additional variables, in the format of a container's `env`.
env: []
