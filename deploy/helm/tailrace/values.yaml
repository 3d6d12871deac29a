# docs/reference/kubernetes.md explains how to use these values.

# Number of nodes: 1, 3, 5 or 7. All of them are voters.
replicas: 3
# Nodes that "tailrace cluster remove" has removed. Lowering replicas is rejected unless the dropped nodes are listed here.
removedNodes: []
# The pods keep their volumes but run no node, for "tailrace verify" and "tailrace repair". Delete all of them after each change.
maintenance: false

image:
  repository: tailrace
  tag: latest
  pullPolicy: IfNotPresent
  # Names of secrets for a private registry.
  pullSecrets: []

# The name of the StatefulSet and of the Service for clients. By default, it comes from the name of the release. It can't change.
fullnameOverride: ""
clusterDomain: cluster.local

# Flags of "tailrace serve", without the dashes: { retention-age: 30d, log-level: debug }. Nodes log a warning for unknown ones.
settings: {}

tls:
  # A secret with ca.crt, server.crt, server.key, peer.crt and peer.key. By default NAME-certs. Not used with cert-manager.
  secretName: ""
  # A ConfigMap whose ca.crt replaces that of the secrets, to trust two authorities while you move from one to the other.
  caConfigMapName: ""
  certManager:
    enabled: false
    # An issuer of your own: { name: my-ca, kind: Issuer }. By default, the chart creates a CA for this release.
    issuerRef: {}
    # More names and addresses for the server certificate, such as those of a load balancer.
    dnsNames: []
    ipAddresses: []
    duration: 2160h

# More authorities to trust for a bucket, a key set of --jwt-keys, a trace collector or the endpoint of a subscription. They never
# authenticate clients or nodes.
extraCa:
  # A ConfigMap, and its key with certificates in PEM. Pods read it when they start.
  configMapName: ""
  key: ca.crt

# Push to HTTP endpoints, off without a secret. The chart's network policy doesn't restrict outgoing connections.
push:
  # A Secret, and its key with the file of --push-key. Pods read it when they start.
  secretName: ""
  key: push.key
  # Addresses and CIDR ranges that subscriptions may call besides public ones, such as the range of the cluster's services.
  allow: []

# The archive for streams that outgrow a volume, off without a location. The chart's network policy doesn't restrict outgoing connections.
archive:
  # s3://BUCKET/PREFIX.
  location: ""
  # For a server other than AWS, such as https://minio.example.com.
  endpoint: ""
  region: ""
  # A Secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and other AWS_ variables. Without it, nodes use the role of their service
  # account or their machine.
  credentialsSecretName: ""
  # Instead of a bucket: an existing PersistentVolumeClaim with the access mode ReadWriteMany.
  claimName: ""

# The service account of the nodes, backups and restores.
serviceAccount:
  # For a role on EKS: { eks.amazonaws.com/role-arn: "arn:aws:iam::ACCOUNT:role/NAME" }
  annotations: {}

admin:
  # Runs a pod with the administrator's certificate: kubectl exec deploy/NAME-admin -- tailrace cluster status
  enabled: false
  # A secret with ca.crt, tls.crt and tls.key, for that pod, backups and "helm test". By default NAME-admin. cert-manager creates it.
  secretName: ""

storage:
  # By default, the default class of the Kubernetes cluster. The class can't change after the installation; docs/reference/kubernetes.md
  # says how to enlarge volumes.
  className: ""
  # With ext4, 10Gi have inodes for 200,000 streams, and 50Gi for a million.
  size: 10Gi

resources:
  requests: { cpu: 250m, memory: 1Gi }
  limits: { memory: 2Gi }

# Spread the pods evenly: "preferred" or "required". With "required", a pod stays pending if it can't be spread evenly.
spread:
  zones: preferred
  hosts: preferred

zone:
  # How a node learns its zone, which becomes its --region:
  #   podLabel   from the label that Kubernetes 1.35 and later copy to the pod
  #   nodeLabel  an init container reads the label of the Kubernetes node; it needs a ClusterRole
  #   none       all nodes are in one region
  source: podLabel
  # The image of that init container. It needs sh, curl, sed and cat.
  lookupImage: curlimages/curl:8.11.1

shutdown:
  # A deleted pod moves its leadership and clients away, and serves for this long while Services and load balancers stop
  # sending connections to it. With externalTrafficPolicy: Local, use 30.
  drainSeconds: 5
  # Then the pod gets SIGTERM, and has this long to finish its requests (--shutdown-grace).
  graceSeconds: 25

# The Service for clients.
service:
  type: ClusterIP
  port: 8400
  annotations: {}
  # For a load balancer. "Local" preserves the clients' IP addresses, and also applies to a NodePort.
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

podDisruptionBudget:
  enabled: true

networkPolicy:
  # Only nodes of this release can reach the peer port.
  enabled: true
  # The sources that can reach the API port besides this release's pods, as in "from" of a NetworkPolicy. Empty
  # allows all.
  clients: []

serviceMonitor:
  enabled: false
  # A secret with ca.crt, tls.crt and tls.key of a client that has the "observe" permission. By default NAME-metrics.
  # cert-manager creates it.
  secretName: ""
  interval: 30s
  # The labels by which your Prometheus selects ServiceMonitors.
  labels: {}

prometheusRule:
  # The alerts cover all clusters that a Prometheus scrapes: enable them in one release only.
  enabled: false
  # The labels by which your Prometheus selects PrometheusRules.
  labels: {}

backup:
  # s3://BUCKET/PREFIX. If set, a CronJob runs "tailrace backup".
  to: ""
  # A secret with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and other AWS_ variables. Without it, the role of serviceAccount applies.
  credentialsSecretName: ""
  schedule: "0 3 * * *"
  keep: 14
  # A backup that takes longer is stopped. The next one continues its work.
  deadlineSeconds: 21600
  resources:
    requests: { cpu: 100m, memory: 256Mi }
    limits: { memory: 1Gi }

restore:
  # s3://BUCKET/PREFIX. If set, a new cluster starts from a backup. Remove it once all pods are ready.
  from: ""
  # As for backups.
  credentialsSecretName: ""
  # The backup to restore, as shown by "tailrace backup --list". By default the newest.
  backup: ""
  # Further flags of "tailrace restore", such as --no-lifetimes or --cluster=ID.
  extraArgs: []

# For the pods of nodes.
podAnnotations: {}
podLabels: {}
priorityClassName: ""
affinity: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []

# For all pods.
nodeSelector: {}
tolerations: []
# On OpenShift, which assigns the user and the group, set this to null.
podSecurityContext:
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
