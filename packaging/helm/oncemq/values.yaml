# docs/deploy.md explains how to install, scale and upgrade.

image:
  repository: ghcr.io/oncemq/oncemq
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# Number of nodes. Before you lower it, decommission the nodes of the pods that go away.
replicas: 3
# Number of pods that create the cluster: 1, 3, 5 or 7. All later pods join it. Keep this value when
# you change replicas.
founders: 3
# The cluster's ID, which keeps empty volumes from becoming a second cluster. Empty: a Job records it
# in the ConfigMap NAME-id once the cluster is ready.
clusterId: ""

# Kubernetes does not let these change after the installation. Volumes are never deleted.
storage:
  size: 20Gi
  # Empty: the default class.
  className: ""

# Broker settings, such as `log.retention.ms: 30d`. See docs/reference/settings.md.
# `transactions.enable: true` starts a cluster with transactions.
settings: {}
# Further arguments of `oncemq serve`, such as --log-format=json. $(POD_NAME) is expanded.
extraArgs: []
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# Each secretName below names a Secret in the release's namespace. A first installation generates
# those for the admin and the nodes that you do not name. An upgrade never adds them to a cluster.

# true generates neither, and so runs without logins and a cluster secret unless you set them below.
# Every pod can then read and change all data. An upgrade of such a cluster needs this value.
allowAnonymous: false
# Mutual TLS between nodes. The key "secret" holds the output of `oncemq secret new -`.
# Empty: the generated Secret NAME-cluster.
clusterSecret:
  secretName: ""
# TLS on the Kafka and HTTP ports, from the keys tls.crt and tls.key. The certificate must name the
# client Service and the pods: NAME.NAMESPACE.svc.DOMAIN and *.NAME-nodes.NAMESPACE.svc.DOMAIN.
# Add localhost to open the console through `kubectl port-forward`.
tls:
  secretName: ""
sasl:
  # Empty: [SCRAM-SHA-512], or none with allowAnonymous.
  mechanisms: []
# The first admin, with the password in the key "password". A new cluster then enforces ACLs.
# Empty: the generated Secret NAME-admin.
admin:
  user: admin
  secretName: ""
http:
  # Pass --http-auth, which needs tls. With logins on the Kafka port, the console, the HTTP API and
  # the metrics require one anyway. Without tls, users log in only through `kubectl port-forward`.
  login: false
  # false turns the console and the HTTP API off.
  console: true

# Access for Kafka clients outside Kubernetes. Each pod gets a Service, and a listener "external" that
# advertises the pod's own address. Clients bootstrap from any of these. The console is not exposed.
# A change of type, domain, port, firstNodePort or pods restarts the pods.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # A pod advertises POD_NAME.DOMAIN, which your DNS must resolve to its load balancer or to a
  # Kubernetes node. LoadBalancer needs this, or a host for each pod below. Without either, NodePort
  # advertises the IP address of the pod's Kubernetes node (status.hostIP), which may be private.
  domain: ""
  # The port of each load balancer.
  port: 9094
  # With NodePort, the port of pod 0. The other pods get the following ones.
  firstNodePort: 30094
  # Overrides for pod 0, pod 1 and so on: advertisedHost, advertisedPort, nodePort, loadBalancerIP
  # and annotations. Without a domain, advertisedHost defaults to loadBalancerIP. If your provider
  # picks the addresses, install with any domain, and then set them as advertisedHost.
  pods: []
  # Added to each Service. $(POD_NAME) is expanded, as in
  # `external-dns.alpha.kubernetes.io/hostname: $(POD_NAME).kafka.example.com`.
  annotations: {}
  # Local keeps the clients' IP addresses, which ACLs with a host and per-IP limits need. A node port
  # then works only on the pod's own Kubernetes node.
  externalTrafficPolicy: Cluster
  loadBalancerSourceRanges: []
  loadBalancerClass: ""
  # A Secret like that of tls, whose certificate names the advertised hosts, such as *.DOMAIN.
  # Empty: tls.secretName.
  tlsSecretName: ""
  # The listener has the mechanisms of sasl. Flags in extraArgs do not apply to it: repeat them as in
  # --listener=external.tls-client-ca=FILE. The chart requires SASL and TLS unless these are true.
  # The first matters only with allowAnonymous.
  allowUnauthenticated: false
  allowPlaintext: false

# A Deployment of `oncemq mirror run`, which copies another cluster's topics into this one. Turn it
# off after a promotion. Each Secret has Kafka client properties in the key client.properties. Its other
# keys, such as ca.crt, are files in /etc/oncemq/source or /etc/oncemq/destination. The copier reads a
# changed Secret when it restarts.
mirror:
  enabled: false
  source:
    # HOST:PORT[,...]. Empty: bootstrap.servers in the Secret.
    bootstrap: ""
    # Empty: plaintext without a login.
    secretName: ""
  destination:
    # Required with tls. Empty: the admin's login. The copier connects to the client Service.
    secretName: ""
  # Regular expressions. Empty: all.
  topics: ""
  groups: ""
  # Also copy ACLs and quotas.
  acls: false
  # Further arguments, such as --replication-factor=3.
  extraArgs: []
  resources:
    requests:
      cpu: 250m
      memory: 256Mi

# A Deployment of `oncemq outbox run`, which sends the rows of a PostgreSQL table to this cluster. On a
# standby, turn it on only after the promotion. The relay reads a changed Secret when it restarts.
outbox:
  enabled: false
  # If one relay fails, another takes over its topics.
  replicas: 2
  database:
    # Required. A Secret with the keys host, dbname, user and password, and port unless that is 5432.
    secretName: ""
    # A Secret whose key ca.crt verifies the database's certificate. Empty: the system's CAs.
    caSecretName: ""
    # PostgreSQL's sslmode. Set it to disable for a database without TLS.
    sslMode: verify-full
  client:
    # A Secret with Kafka client properties in the key client.properties. Its other keys are files in
    # /etc/oncemq/client. Required with tls. Empty: the admin's login. The relay connects to the client
    # Service.
    secretName: ""
  # [SCHEMA.]NAME. Empty: oncemq_outbox. For one in each schema, put --all-tables into extraArgs.
  table: ""
  # Further arguments, such as --keep=720h, and variables, such as PGTARGETSESSIONATTRS.
  extraArgs: []
  extraEnv: []
  resources:
    requests:
      cpu: 250m
      memory: 256Mi

monitoring:
  # Added to the PodMonitors and the PrometheusRule, for the selectors of your Prometheus.
  labels: {}
  # A Secret whose key "token", of at least 16 characters, admits a scraper to the metrics of the
  # nodes, the copier and the relay. Empty: the Secret NAME-metrics, which an upgrade generates too.
  tokenSecretName: ""
  podMonitor:
    enabled: false
    interval: 15s
    # With tls: a Secret whose key ca.crt verifies the certificate. Empty: the system's CAs.
    caSecretName: ""
    # With tls: a Secret with the username and password of a user who may DESCRIBE the cluster, with
    # which to scrape the nodes. Empty: the token.
    loginSecretName: ""
  # The alert rules and the dashboard cover all releases, so enable each in only one.
  prometheusRule:
    enabled: false
  dashboard:
    enabled: false
    # The label by which Grafana's sidecar finds the ConfigMap.
    labels:
      grafana_dashboard: "1"

# There is no memory limit by default, because the page cache counts toward it. The broker adapts to
# a limit, which should be at least 256Mi.
resources:
  requests:
    cpu: 500m
    memory: 1Gi

# required: one pod per Kubernetes node. preferred allows several, which then fail together.
antiAffinity: required
nodeSelector: {}
tolerations: []
priorityClassName: ""
podLabels: {}
podAnnotations: {}
clusterDomain: cluster.local

# RollingUpdate restarts one pod after another, and `helm upgrade` fails if that is unsafe because a
# pod is down. OnDelete restarts none: a pod gets the new values when you delete it.
updateStrategy: RollingUpdate
# Pause between the pods of a rolling update, in which cached DNS records of the old pod expire.
minReadySeconds: 30
# A restarted pod is ready only once its replicas are back in the ISR. false lets an update proceed
# without that, for example past a full disk.
waitForReplicas: true

# On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
