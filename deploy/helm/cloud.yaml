# Values for a cloud with three zones and cert-manager. Copy the file, and set your image, names and volume class.
image:
  repository: registry.example.com/tailrace
  tag: "1"
tls:
  certManager:
    enabled: true
    dnsNames: [log.example.com]
admin:
  enabled: true
storage:
  className: ssd
  size: 100Gi
spread:
  zones: required
  hosts: required
service:
  type: LoadBalancer
  externalTrafficPolicy: Local
  loadBalancerSourceRanges: [10.0.0.0/8]
  # Enable the lines for your cloud. Without them, the load balancer may get a public address.
  # AWS, with its Load Balancer Controller. In EKS Auto Mode, the class is eks.amazonaws.com/nlb.
  # annotations: { service.beta.kubernetes.io/aws-load-balancer-scheme: internal }
  # loadBalancerClass: service.k8s.aws/nlb
  # Google Cloud
  # annotations: { networking.gke.io/load-balancer-type: Internal }
  # Azure
  # annotations: { service.beta.kubernetes.io/azure-load-balancer-internal: "true" }
shutdown:
  # With the policy Local, a load balancer keeps sending connections to a deleted pod for up to 20 s.
  drainSeconds: 30
resources:
  requests: { cpu: "1", memory: 2Gi }
  limits: { memory: 2Gi }
