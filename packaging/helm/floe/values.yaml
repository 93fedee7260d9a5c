# docs/deploy/kubernetes.md explains these values, and values.schema.json checks them.

image:
  # Required. Build the image with `docker build`, and push it to your registry.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  # The names of Secrets.
  pullSecrets: []

# The number of nodes. Remove nodes with `floe node remove` before you lower it.
replicas: 3
# The number of nodes that form the new cluster, starting at the first pod. Raise it from 1 to 3 after you have scaled a single node.
seedNodes: 3
# Whether `helm install` runs `floe cluster init` in a Job. An upgrade runs it only to correct a failed installation. A tool that applies
# the output of `helm template` always renders an installation, so with such a tool, set this to false once the cluster exists.
initJob: true
# Whether `helm install` first waits for the pods of an uninstalled release of the same name. It requires the permission to list pods.
waitForOldPods: true
# The DNS domain of the Kubernetes cluster.
clusterDomain: cluster.local
# The address on which the nodes listen. Set it to "::" if IPv6 is the first or only address family of the pods.
bindAddress: 0.0.0.0

# A node derives its memory bound from the memory limit.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

storage:
  size: 20Gi
  # Empty selects the default StorageClass.
  className: ""

tls:
  # A Secret with the keys tls.crt, tls.key and ca.crt. All nodes share the certificate.
  secretName: ""

access:
  # Whether a new cluster requires authentication and enforces ACLs. It requires tls.secretName.
  closed: false
  # A Secret whose key `user` contains NAME:PASSWORD of the first superuser.
  firstUserSecretName: ""

# The bucket for tiered storage and backups. An empty value selects the node's default from docs/configuration.md.
remote:
  # s3://BUCKET/PREFIX, or the path of a volume in extraVolumeMounts that all pods share.
  url: ""
  # The URL of an S3-compatible store other than Amazon S3.
  endpoint: ""
  # Whether requests go to BUCKET.HOST instead of HOST/BUCKET.
  virtualHosted: false
  # The id, alias or ARN of the key for SSE-KMS.
  kmsKey: ""
  region: ""
  # file (the default), web-identity, container or instance. web-identity and container require serviceAccount.
  credentials: ""
  # A Secret whose key `keys` has the lines `aws_access_key_id = ...` and `aws_secret_access_key = ...`.
  keySecretName: ""
  # A Secret whose key `ca.crt` has the CAs of the store. Without it, the image's public CAs apply, which images before 0.1.1 lack.
  caSecretName: ""
  # Whether new topics are tiered by default. Set it with a bucket, because backups otherwise lack the records of ordinary topics.
  newTopics: false
  # Times such as 10m.
  uploadInterval: ""
  backupInterval: ""
  deleteDelay: ""

# Makes `helm install` run `floe restore` in a Job instead of starting the nodes. See docs/tiered-storage.md.
restore:
  enabled: false
  # The id of the cluster. If it is empty, the Job lists the clusters in the bucket.
  cluster: ""
  # Selects an earlier backup, such as "2026-03-01T12:00:00Z".
  at: ""
  dryRun: false
  acceptLoss: false
  # Skips reading all tiered objects, which takes long for a large bucket.
  noVerify: false

# The service account of the nodes, for an IAM role. It needs no permissions in Kubernetes.
serviceAccount:
  create: false
  # The name of an existing service account, or of the created one, which by default is named like the StatefulSet.
  name: ""
  # The annotations of the created one, such as eks.amazonaws.com/role-arn.
  annotations: {}

# The REST API of the schema registry, on port 8081 inside Kubernetes. An image without the registry does not start with it.
schemaRegistry:
  enabled: false

# App servers for phones and browsers, behind the Service NAME-apps. See docs/app-server.md.
apps:
  enabled: false
  replicas: 2
  # The exposed topics with their settings, such as `positions: {assume_default_partitioner: true}`.
  topics: {}
  # The origins of your pages, such as https://shop.example.com.
  origins: []
  # A Secret with the keys.json of `floe apps init`. The alternative is oauth.jwks_url in apps.settings.
  keysSecretName: ""
  # A Secret with the keys username and password, of a user that can read and write the topics. access.closed requires it.
  userSecretName: ""
  # A Secret with the keys tls.crt and tls.key for your public host name. Without it, an Ingress must provide TLS.
  tlsSecretName: ""
  # Confirms that a proxy with TLS is in front of a Service of the type NodePort or LoadBalancer.
  behindProxy: false
  service:
    type: ClusterIP
    port: 9792
    annotations: {}
  # A server derives its limits from the memory limit, which allows 32 connections per MiB.
  resources:
    requests:
      cpu: 500m
    limits:
      memory: 512Mi
  # Further settings by their whole keys, such as `limits.user_requests: 50`.
  settings: {}

# The exporter, which keeps topics as Iceberg tables, in the Deployment NAME-lake. See docs/analytics.md.
lake:
  enabled: false
  # The names of the topics, in which * stands for any characters. A name without * must exist, or the pod keeps restarting.
  topics: []
  # s3://BUCKET/PREFIX outside remote.url, or the path at which claimName is mounted. Its readers bypass the cluster's ACLs.
  to: ""
  # An existing PersistentVolumeClaim. Tables contain absolute paths, so readers mount it at the same path.
  claimName: ""
  # The time between the commits of a table. Empty selects 5m.
  interval: ""
  # Drops the days that are older than this, such as 90d. Empty keeps everything. It does not apply with a catalog.
  retention: ""
  # The subjects that describe plain JSON values, by topic, such as `positions: positions-value`.
  schemas: {}
  # A Secret with the keys username and password, of a user that can read the topics and the group floe-lake. access.closed requires it.
  userSecretName: ""
  # How to reach the bucket. These values have the meanings of those under `remote`, and inherit nothing from them.
  remote:
    endpoint: ""
    virtualHosted: false
    kmsKey: ""
    region: ""
    credentials: ""
    keySecretName: ""
    caSecretName: ""
  # An existing service account with an IAM role. The exporter does not use that of the nodes, which can read the backups.
  serviceAccountName: ""
  # An Iceberg REST catalog. Without a URL, the destination alone holds the tables, and the exporter maintains them.
  catalog:
    url: ""
    # Empty selects floe.
    namespace: ""
    warehouse: ""
    # A Secret whose key `ca.crt` has the CAs of the catalog.
    caSecretName: ""
    # Choose at most one of tokenSecretName, tokenUrl and awsService. The first is a Secret whose key `token` has a bearer token.
    tokenSecretName: ""
    # OAuth client credentials. clientSecretName is a Secret with the key `client-secret`.
    tokenUrl: ""
    clientId: ""
    clientSecretName: ""
    scope: ""
    # Signs requests for this AWS service, such as glue, with the credentials of the bucket.
    awsService: ""
  # The memory limit becomes --memory. It is required, and must be at least 256Mi.
  resources:
    requests:
      cpu: 250m
    limits:
      memory: 512Mi
  # Further options of `floe lake run`, such as --group=NAME or --schema-registry=URL, and their files.
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []

# A listener and a Service per node for clients outside Kubernetes.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: NodePort
  # The advertised host name, in which {ordinal} stands for the pod's ordinal. LoadBalancer requires that placeholder.
  # If it is empty, NodePort advertises the IPv4 address of the pod's Kubernetes node.
  host: ""
  # The node ports of the first pod. Each pod adds its ordinal.
  kafkaNodePort: 30092
  clientNodePort: 30192
  # The accepted methods: anonymous, certificate, scram, plain or oauthbearer. It is required unless access.closed is set.
  authentication: []
  # The annotations of each Service, in which {ordinal} stands for the pod's ordinal.
  annotations: {}
  # The address ranges of the accepted clients. It requires the type LoadBalancer.
  loadBalancerSourceRanges: []

spread:
  # `required` never puts two pods on one Kubernetes node, and `preferred` does so if it has to.
  hosts: required
  # `required` leaves a pod pending instead of filling the zones unevenly.
  zones: preferred
  # The pod label from which node.rack is set.
  rackLabel: topology.kubernetes.io/zone

# How long a terminating pod waits for its turn to stop. After that time, it stops anyway.
stopTimeoutSeconds: 240

# A PodMonitor for the Prometheus Operator.
podMonitor:
  enabled: false
  labels: {}
  interval: 15s
  # A Secret with the keys username and password, of a user with the Describe permission on the cluster.
  basicAuthSecretName: ""

# Further node settings by their keys in docs/configuration.md, such as `topics.auto_create: false`.
# `http.hosts` replaces the names of the Service, so repeat those that you use.
settings: {}

podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# Further files for the node, such as a JWKS file or a certificate revocation list.
extraVolumes: []
extraVolumeMounts: []

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
