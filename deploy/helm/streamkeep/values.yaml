# `make docs` writes values.schema.json and docs/reference/helm-values.md from this file. A value has the type of its
# default, unless a line `@schema` names a definition in scripts/helm_values.py or gives further constraints.

# The prefix of all names. By default it is RELEASE-streamkeep, or the release's name if that contains `streamkeep`.
# @schema {maxLength: 40}
fullnameOverride: ""
# The DNS domain of the Kubernetes cluster, for the names in certificates.
# @schema host
clusterDomain: cluster.local
# Labels for all objects, except volume claims and what the jobs create. The chart's own labels cannot be replaced.
# @schema strings
commonLabels: {}

image:
  # The image, with its registry. Build it from deploy/docker/Dockerfile. `global.imageRegistry` is ignored.
  # @schema {minLength: 1}
  repository: streamkeep
  # Its tag. By default it is the chart's appVersion. Quote a tag such as `"1.10"` or `"0123"`, which YAML would change.
  # @schema {type: [string, number], minimum: 0}
  tag: ""
  # A digest such as `sha256:...`, which replaces the tag.
  # @schema {pattern: "^(sha256:[0-9a-f]{64})?$"}
  digest: ""
  # When nodes pull the image.
  # @schema {enum: [Always, IfNotPresent, Never]}
  pullPolicy: IfNotPresent
  # The names of secrets for pulling it. `global.imagePullSecrets` is ignored.
  # @schema names
  pullSecrets: []

# Options for all pods: `labels`, `annotations`, `nodeSelector`, `tolerations`, `affinity`, `priorityClassName`,
# `serviceAccountName` and `securityContext`, as well as further `env`, `volumes` and `volumeMounts`. Each workload's
# `pod` takes the same options. Its maps are merged with these, and its lists replace them. Anti-affinity terms
# are added to the chart's. Brokers, backups and the jobs `check`, `prepare` and `renew` keep the chart's service accounts,
# and so does the job `provision` unless `prune` is off.
# `env` follows Kubernetes' rules for `$(NAME)`, and takes no server settings other than listeners.
# `envFrom` adds the variables of secrets or ConfigMaps, which the chart cannot check and its own override.
# Each of `topologySpreadConstraints` replaces the chart's with the same `topologyKey`, and by default selects the
# workload's own pods.
# @schema pod
pods: {}
# Leave the pods' `fsGroup` to the platform, as OpenShift demands.
openShift: false

coordinators:
  # The number of coordinators. Added ones join the quorum. Before you lower it, run `streamctl quorum remove`.
  # @schema {enum: [1, 3, 5]}
  count: 3
  storage:
    # The size of each coordinator's volume.
    # @schema quantity
    size: 1Gi
    # Its StorageClass. By default it is the cluster's default class. `global.storageClass` is ignored.
    className: ""
    # Labels for the volume claims. Kubernetes refuses a change unless the StatefulSet is replaced.
    # @schema strings
    labels: {}
  # `hard` never puts two coordinators on one node; `soft` does if it must.
  # @schema {enum: [soft, hard]}
  antiAffinity: soft
  # Coordinator settings, such as `default_partitions: 12`. A change restarts the pods one at a time.
  # @schema coordinatorSettings
  settings: {}
  # Requests and limits.
  # @schema resources
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 256Mi}
  # As `pods`.
  # @schema pod
  pod: {}

brokers:
  # The number of brokers. Before you lower it, run `streamctl broker drain` for those with the highest ids.
  # @schema {minimum: 1, maximum: 99}
  count: 3
  storage:
    # The size of each volume.
    # @schema quantity
    size: 10Gi
    # Its StorageClass. By default it is the cluster's default class. `global.storageClass` is ignored.
    className: ""
    # Labels for the volume claims. Kubernetes refuses a change unless the StatefulSet is replaced.
    # @schema strings
    labels: {}
    # The number of volumes of each broker, each with one log directory.
    # @schema {minimum: 1, maximum: 16}
    volumes: 1
  # `hard` never puts two brokers on one node; `soft` does if it must.
  # @schema {enum: [soft, hard]}
  antiAffinity: soft
  racks:
    # Use a label of each broker's node as its rack, so that replicas are spread over zones. Reading nodes takes a
    # ClusterRole, and so a cluster administrator.
    enabled: false
    # The label. Coordinators and brokers are spread over its values in any case.
    # @schema {minLength: 1}
    label: topology.kubernetes.io/zone
  # Annotations for the service account of the brokers and the backup job, such as a cloud identity for the bucket.
  # @schema strings
  serviceAccountAnnotations: {}
  # Broker settings, such as `max_in_flight_bytes: 64MiB`. A change restarts the pods one at a time.
  # @schema brokerSettings
  settings: {}
  # Requests and limits. Set no CPU limit, because a throttled broker misses heartbeats and is fenced. The memory
  # limit covers every feature at its default settings; docs/operations/sizing.md has the formula.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 192Mi}
    limits: {memory: 1152Mi}
  # As `pods`.
  # @schema pod
  pod: {}

outside:
  # Give each server a Service for clients outside Kubernetes.
  enabled: false
  # The type of these Services.
  # @schema {enum: [LoadBalancer, NodePort]}
  type: LoadBalancer
  # The host name that each server advertises, and that its certificate lists. `{role}` stands for `broker` or
  # `coordinator`, `{id}` for the server's id, and `{pod}` for its pod's name, as in `{role}-{id}.shop.example.com`.
  # With node ports, one name or IPv4 address can serve all.
  # @schema {pattern: "^([a-z0-9.-]|\\{(role|id|pod)\\})*$"}
  host: ""
  # Serve Kafka's clients. Load balancers use port 9094.
  kafka: true
  # Serve the SDK and `streamctl`. Load balancers use port 7111 for coordinators, and 7211 and 7212 for brokers.
  streamkeep: true
  # A coordinator's node port is this number plus 100 plus its id. A broker's are this number plus 200, 300 and (for
  # Kafka) 400, plus its id. Releases in one Kubernetes cluster need numbers that are 500 apart.
  # @schema {minimum: 1, maximum: 65000}
  nodePortBase: 30000
  # Annotations for each Service. Their values may contain `{host}` and the placeholders of `host`.
  # @schema strings
  annotations: {}
  # Further fields for each Service's `spec`: `loadBalancerClass`, `loadBalancerSourceRanges` and
  # `externalTrafficPolicy`. They apply only to load balancers.
  # @schema loadBalancer
  loadBalancer: {}
  # A secret with `tls.crt` and `tls.key` for outside clients, such as one from a public CA. By default they get the
  # servers' own certificates.
  tlsSecret: ""

security:
  # Require TLS, authentication and ACLs. Without them, anyone who reaches the cluster has full access.
  enabled: true
  # Principals besides `User:admin` to which ACLs do not apply.
  # @schema principals
  superUsers: []
  oidc:
    # Accept tokens from this issuer. For service accounts, see
    # `kubectl get --raw /.well-known/openid-configuration`.
    issuer: ""
    # The audience that tokens must have.
    audience: streamkeep
    # The issuer is this Kubernetes cluster, whose keys the servers read with their own service account tokens.
    serviceAccounts: false

certificates:
  # `chart`: a job creates a CA in the secret NAME-ca, and issues and renews certificates. `certManager`: cert-manager
  # does. `existing`: you provide the secrets.
  # @schema {enum: [chart, certManager, existing]}
  source: chart
  # For `certManager`, the issuer's `name`, `kind` and `group`. It must fill in `ca.crt`. Whoever can use it can become
  # the admin, so by default the release gets a CA of its own.
  # @schema issuerRef
  issuerRef: {}
  # For `existing`, the secrets' names by role: `coordinator`, `broker`, `admin`, `registry`, `gateway`, `console`,
  # `connect`, `mirror` and `backup`. The default is NAME-ROLE-tls.
  # @schema secretsByRole
  secrets: {}
  # Further host names or IPv4 addresses for the certificates of the coordinators, brokers, registry and gateway.
  # @schema hosts
  extraNames: []
  # Allow an upgrade that changes the source or issuer, replaces a lost CA, or turns security on or off. Clients that
  # trust only the previous CA are then locked out.
  allowNewCa: false

networkPolicy:
  # Close all ports but those that are needed.
  enabled: true
  # The peers that may use the cluster, the registry and the gateway from inside Kubernetes. If empty, all peers may.
  # The ports of `outside` stay open to all, pods included.
  # @schema peers
  clients: []
  # The peers that may scrape metrics. If empty, none may.
  # @schema peers
  monitoring:
  - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
  # The peers that may reach the console, which speaks plain HTTP to its proxy. If empty, none may.
  # @schema peers
  ingress:
  - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: ingress}}

# Topics to create or update, each with a `name`, and optionally `partitions`, `replicationFactor` and `settings`.
# @schema topics
topics: []
# Confirm changes to `topics` that delete stored records, as a shorter retention does, or that strand the keys of a
# compacted topic, as more partitions do. Without it, the job `provision` names them and fails. Set it for one upgrade.
confirmTopicChanges: false
# Users to create, each with a `name`. The password is the key `password` of the secret `passwordSecret`. Without that
# option, it is generated once into the secret NAME-user-USER. Each upgrade gives a user the password that its
# secret has. `updatePassword: true` also replaces a password that the release has not set, such as one changed by hand.
# The names of enabled components are refused, and so is `admin` unless `security.superUsers` lists it, because such a
# user would have their rights.
# @schema users
users: []
# ACLs to add. Each has a `principal`, and a `role` or `operations`. It applies to `topics`, `groups`,
# `transactionalIds`, `subjects` or `cluster: true`, and may have `prefix`, `deny` and `host`, as in `streamctl acl add`.
# @schema acls
acls: []
# Quotas to set. Each has a `principal` or a `clientId`, and any of `produce`, `fetch`, `requests` and `connections`, as
# in `streamctl quota set`.
# @schema quotas
quotas: []
# Remove the users, ACLs and quota limits that earlier values listed and these do not, including those of components that
# are turned off. Topics and rules that deny are never removed. If this is off, the log of the job `provision` names what
# it would remove.
prune: true
# Let an upgrade restart the servers although one is down or a replica is out of sync, which can halt the cluster. Set it
# for one upgrade, if that is the repair.
allowDegraded: false

registry:
  # Run the schema registry.
  enabled: false
  # The number of its processes.
  # @schema {minimum: 0}
  replicas: 2
  # Further arguments for `streamctl registry run`, such as `--trusted-proxy=10.0.0.0/8`.
  # @schema names
  args: []
  # Requests and limits.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 192Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

gateway:
  # Run the gateway for gRPC and HTTP clients.
  enabled: false
  # The number of its processes.
  # @schema {minimum: 0}
  replicas: 2
  # Further options of `streamctl gateway`, such as `--allow-origin=https://shop.example.com`.
  # @schema names
  args: []
  # Requests and limits.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 384Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

console:
  # Run the web console. Users log in with their own credentials, so it needs `security.enabled`.
  enabled: false
  # The address that browsers use, such as `https://console.example.com`.
  # @schema {pattern: "^(https?://[^/]+.*)?$"}
  url: ""
  # Further arguments for `streamctl console`, such as `--sql`, `--read-only` or `--trusted-proxy=10.0.0.0/8`. It uses
  # the release's registry, unless `--schema-registry` names another.
  # @schema names
  args: []
  ingress:
    # Create an Ingress for that address.
    enabled: false
    # Its IngressClass. By default it is the cluster's default class.
    className: ""
    # Its annotations.
    # @schema strings
    annotations: {}
    # The secret with its certificate. By default it is the ingress controller's certificate.
    tlsSecret: ""
  # Requests and limits.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 192Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

connect:
  # Run Connect workers. Give `User:connect` the topics of your connectors under `acls`.
  enabled: false
  # The number of workers.
  # @schema {minimum: 0}
  replicas: 2
  # An image with your own connectors. By default it is the servers' image.
  image: ""
  # Further arguments for `streamctl connect worker`, such as `--allow-code`.
  # @schema names
  args: []
  # A secret to mount at /secrets, for references such as `${file:/secrets/password}`.
  secret: ""
  # Requests and limits. Each task runs in its own process.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

mirror:
  # Run a mirror link that copies into this cluster.
  enabled: false
  # The number of its processes.
  # @schema {minimum: 0}
  replicas: 2
  # The link file, without its `destination`. It needs a `name`, `topics`, and a table `source`.
  # @schema link
  link: {}
  # A secret to mount at /source, with the files that `link.source` names.
  sourceSecret: ""
  # Copy from this cluster to the source instead, as after a switchover.
  reverse: false
  # Let `User:mirror` run drills, switchovers and failbacks from the link's pods. This makes it an operator.
  operator: false
  # Requests and limits. A process holds up to 256 MiB of fetched batches.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 256Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

tier:
  # Enable tiered storage. Topics are uploaded unless they have the setting `tier: off`.
  enabled: false
  # The bucket, such as `s3://archive/prod`.
  url: ""
  # Its options, such as `region: eu-west-1`. They are stored as plain text, so keys belong in `keysSecret`.
  # @schema scalars
  options: {}
  # A secret whose key `keys` has lines such as `AWS_ACCESS_KEY_ID=...`. By default the pods use their cloud identity.
  keysSecret: ""

backup:
  # Create backups in the bucket of `tier`.
  enabled: false
  # When, in cron's format.
  schedule: "17 * * * *"
  # Further arguments for `streamctl backup create`, such as `--exclude=logs.*`.
  # @schema names
  args: []
  # Requests and limits.
  # @schema resources
  resources:
    requests: {cpu: 100m, memory: 128Mi}
    limits: {memory: 1Gi}
  # As `pods`.
  # @schema pod
  pod: {}

monitoring:
  # Create a PodMonitor and a PrometheusRule for the Prometheus operator.
  enabled: false
  # Their labels, by which your Prometheus selects them.
  # @schema strings
  labels: {}
  # How often metrics are scraped.
  interval: 15s
  # The address of your copy of deploy/RUNBOOK.md, for the alerts' annotation `runbook_url`.
  runbookUrl: ""
  # Changes to alerts, by name: `enabled: false`, or another `expr`, `for` or `labels`. An `expr` is used as written,
  # so give its metrics the matcher `job="NAMESPACE/NAME"`.
  # @schema alerts
  alerts: {}
  dashboard:
    # Create a ConfigMap with the release's Grafana dashboard.
    enabled: false
    # Its labels, by which Grafana finds it.
    # @schema strings
    labels: {grafana_dashboard: "1"}
    # Its annotations, such as the one that names Grafana's folder.
    # @schema strings
    annotations: {}

jobs:
  # Requests and limits of the chart's own jobs and of `helm test`.
  # @schema resources
  resources:
    requests: {cpu: 50m, memory: 96Mi}
    limits: {memory: 512Mi}
  # As `pods`.
  # @schema pod
  pod: {}
