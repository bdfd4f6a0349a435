# The release's name is the name of the sidecar cluster. Pods in the release's namespace get a sidecar if they have the
# label offset-sidecar/cluster: RELEASE. Changes apply to new pods, so follow 'helm upgrade' with a rollout restart.

# Required. The Kafka brokers, as HOST:PORT or a comma-separated list. With --set, escape each comma: 'a:9092\,b:9092'.
upstream: ""

# Required. The sidecar's image, which you build from this repository.
image: ""
imagePullPolicy: IfNotPresent
# Names of Secrets for pulling it. They are added to the pods.
imagePullSecrets: []
# Runs the image once, as a hook, so that Helm fails if it cannot run. It also gives the API server the second that it
# needs to load the admission policy. Without it, a pod created right after 'helm install' may get no sidecar.
checkImage: true

# An existing Secret with the upstream cluster's TLS and SASL settings under the key client.properties, and any files
# that those refer to, such as a keytab and krb5.conf. It is mounted at /kafka. See docs/guides/logins.md#on-kubernetes.
# Pods with hostNetwork would share that login with their node, so they are rejected unless extraArgs sets --client-acls.
upstreamSecret: ""

# An existing Secret with the key join-token. By default, the chart generates RELEASE-sidecars and keeps it through
# upgrades and uninstalls. Without cluster access, as in 'helm template' and Argo CD, it cannot keep one, and fails
# unless this is set.
joinTokenSecret: ""

# Points the application's containers at the sidecar. The chart cannot see into ConfigMaps, Secrets or images, so it
# fails until you set literal, addresses or variables, or turn this off.
#
# The upstream addresses are replaced in environment variables, commands and arguments, under any DNS name of their
# Service. With upstreamSecret, the sidecar logs in for the application, so in a container that then has the sidecar's
# address, a security.protocol in those places is replaced too if it uses SSL or SASL. The new protocol uses SSL if
# extraArgs or extraEnv sets --listen-cert, and SASL if they set --client-acls=upstream. With neither, it is PLAINTEXT.
# Set the protocol yourself if these settings come from --config, or if --client-acls comes from valueFrom. The chart
# cannot tell which cluster a protocol is for: if a container also uses another secured cluster, turn rewiring off.
rewire:
  enabled: true
  # Says that the pod's own variables or arguments spell out an address of upstream.
  literal: false
  # More broker addresses that they spell out.
  addresses: []
  # These variables are replaced whatever their value or source, and added to containers that have envFrom. List the one
  # for the brokers if it comes from a ConfigMap or Secret, once you have checked that it names the cluster of upstream.
  variables: [] # [KAFKA_BOOTSTRAP_SERVERS]

# Adds a liveness probe that restarts a stalled consumer. It goes to the containers in the pod annotation
# offset-sidecar/consumers: "NAME,NAME", or else to those with the sidecar's address in their variables or arguments
# after rewiring, or else to the first that is not a mesh proxy. A container that has a liveness probe keeps it.
# extraArgs can set how long a stall must last, as in --liveness-stall=5m.
livenessProbe:
  enabled: false

# Keeps a new pod unready until a consumer in it has joined its group, which stops a broken rollout. A pod without a
# consumer, or whose consumers use assign(), would never be ready, and an unready pod gets no traffic from its Services.
consumerReadiness: false

# 0 lets the upstream cluster elect the sidecar that bootstraps (--bootstrap-arbiter upstream, --auto-recover), which
# needs the ACLs in docs/guides/security.md#required-acls. Otherwise, this many pods must start at once, and none is
# ready before then: scale a running workload to zero first, and give a StatefulSet podManagementPolicy: Parallel.
bootstrapExpect: 0

# If Kafka denies the sidecars access to a group, its clients get
# GROUP_AUTHORIZATION_FAILED. With false, they start from auto.offset.reset, which can skip records.
requireImport: true

# More flags and variables for sidecars and anchors. See docs/reference/configuration.md.
extraArgs: [] # [--mirror-every=1s]
extraEnv: [] # [{name: PASSWORD, valueFrom: {secretKeyRef: {name: kafka, key: password}}}]
# More volumes, for files that client.properties names by absolute path. A mount may also name a volume that the
# application's pods already have, unless anchors are enabled.
extraVolumes: [] # [{name: token, projected: {sources: [{serviceAccountToken: {audience: kafka, path: token}}]}}]
extraVolumeMounts: [] # [{name: token, mountPath: /var/run/secrets/kafka, readOnly: true}]

# See docs/sizing.md. Set limits.cpu if a ResourceQuota requires it.
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 256Mi}

# Change the ports that the application uses itself. Each broker gets one of the ports that follow listen.
ports: {listen: 19092, http: 19090, admin: 19091, gossip: 7946, peer: 7947}

# For pods without an IPv4 address, where librdkafka cannot resolve 127.0.0.1. The application gets localhost instead.
ipv6Only: false

# Rejects pods, in any namespace, that have the label offset-sidecar/cluster but got no sidecar from any release.
rejectUnknownRelease: true

# Admits only the sidecars to the peer ports.
networkPolicy:
  enabled: true
  # The traffic of the application's pods that other policies already restrict:
  #   none     All other ports stay open.
  #   ingress  Only the metrics port is opened too. Your policies decide on the application's ports.
  #   egress   Like none, but also lets the pods connect to their peers, to DNS and to the ports of upstream.
  #   both     ingress and egress.
  #   auto     Chooses from the namespace's policies at each install or upgrade. Without cluster access, as with
  #            'helm template' and Argo CD, you must set one of the others.
  defaultDeny: auto
  # With none and egress, the policy needs port ranges to keep the application's own ports open. A network plugin that
  # ignores endPort closes them instead, so a new release leaves ingress unrestricted unless you set this. The join
  # token still protects the peer ports. Releases that have the ranges keep them, as do renders without cluster access.
  portRanges: false
  # More ports that egress opens, for the upstream login: 443 for STS or a token endpoint, 80 for Pod Identity, 88 for
  # a KDC.
  loginPorts: []

# Node drains evict one pod, or one anchor, at a time. Turn it off if the application has a budget of its own:
# Kubernetes refuses to evict a pod that has two.
podDisruptionBudget:
  enabled: true

# Three anchors with volumes store the groups, and the injected sidecars store nothing. Use them above about 20 pods.
anchors:
  enabled: false
  storage: 4Gi
  storageClassName: ""
  # Anchors log in to the upstream cluster too. With IAM or workload identity, give them the application's identity.
  serviceAccountName: ""
  podLabels: {} # {azure.workload.identity/use: "true"}
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}

# The pods bring the sidecar's data volume, named offset-sidecar, as a StatefulSet does with a volumeClaimTemplate. The
# chart then adds no emptyDir, and Kubernetes rejects a pod without that volume. The --upstream-offsets modes off and
# import need this or anchors, because Kafka gets no copy of their offsets.
podsHaveVolume: false

# A PodMonitor for the Prometheus Operator.
podMonitor:
  enabled: false
  labels: {} # those that your Prometheus selects
