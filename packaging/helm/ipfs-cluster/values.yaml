# docs/how-to/kubernetes.md explains how to install the cluster, and kubernetes-upgrade.md how to change it.
# `helm upgrade --reuse-values` ignores this file, so the templates repeat the default of each key that chart 0.1.0 lacks.

image:
  # Required, because no image is published to a registry. Build packaging/Dockerfile, push it, and name its repository here.
  repository: ""
  tag: latest
imagePullSecrets: []

# The number of peers. Change it with `helm upgrade`, never with `kubectl scale`.
replicas: 3
# crdt or raft. It cannot be changed after the installation.
consensus: crdt
# The default replication factors of a pin. With -1 for both, every peer stores every pin.
replication:
  min: 2
  max: 3

ipfs:
  # embedded or kubo. It cannot be changed after the installation.
  node: embedded
  # If true, the IPFS nodes connect only to each other. If false, they join the public IPFS network.
  # If it is unset, a new installation is private, and an existing one stays as it is.
  private: null
  # public or private. To change the value above after the installation, confirm the new network here.
  switchTo: ""
  # The most bytes of blocks on each node. Keep it below the size of the volume.
  storageMaxBytes: 40000000000

kubo:
  image:
    repository: ipfs/kubo
    tag: v0.43.2
  resources: {}

# The volume of each pod. It must not be a network file system. See the manual before you change these values.
storage:
  size: 50Gi
  # If empty, the default storage class is used.
  className: ""

# The name of a Secret with the keys cluster-secret, api-credentials and identities. If empty, the chart generates one.
existingSecret: ""

api:
  serviceType: ClusterIP
  # Host names that requests may use besides those of the Services, such as the name of an Ingress.
  allowedHosts: []

# The Service NAME-proxy leads to the IPFS proxy of one pod, because MFS and IPNS keys belong to one peer.
proxy:
  pod: 0
  serviceType: ClusterIP

# Port 4001, on which other IPFS nodes connect.
swarm:
  # If this is set, each pod gets a Service NAME-swarm-N of this type: LoadBalancer, NodePort or ClusterIP.
  serviceType: ""
  annotations: {}
  # One entry for each pod: the multiaddresses of its Service, separated by commas. The node announces them.
  announce: []

upgrade:
  # The upgrade that creates this revision restarts the pods even if some are down. Later ones are checked again.
  forceRevision: 0

preStop:
  # How long a stopping peer keeps serving, so that Services and Ingresses have time to stop using it.
  delaySeconds: 10
  # How long a stopping Raft peer waits for another member to return, if the quorum would be lost without it.
  quorumWaitSeconds: 600

scaleDown:
  # The number of peers before this upgrade. With 0, the chart reads it from the running StatefulSet.
  from: 0
  # The upgrade fails if the drain takes longer than this.
  timeoutSeconds: 3600

# A CronJob that adds a run to an archive and then prunes it. See docs/how-to/backup.md.
archive:
  enabled: false
  schedule: "17 3 * * *"
  # Set one of these two: s3://BUCKET/PREFIX, or the name of a PersistentVolumeClaim.
  location: ""
  existingClaim: ""
  # The name of a Secret whose keys become variables, such as AWS_ACCESS_KEY_ID and AWS_ENDPOINT_URL.
  envSecret: ""
  # Runs that are this much older than the newest are removed, such as 30d. If empty, all are kept.
  keepWithin: ""
  # This many runs are kept whatever the clock says, unless the storage is full.
  keepLast: 7
  # Set this for the first run only. Otherwise a missing archive, as after a change of the location, fails the Job.
  begin: false
  # A Job is stopped after this time, and the next one continues its run.
  deadlineSeconds: 82800
  # The Job's own ServiceAccount gets these annotations, such as the cloud role that may use the bucket.
  serviceAccountAnnotations: {}
  # The name of a ServiceAccount to use instead.
  existingServiceAccount: ""
  resources: {}

podDisruptionBudget:
  enabled: true
serviceMonitor:
  enabled: false
  labels: {}

# More environment variables for the peers, as names and values. See docs/reference/configuration.md.
env: {}
clusterDomain: cluster.local
resources: {}
nodeSelector: {}
tolerations: []
# If empty, the pods prefer to run on different machines.
affinity: {}
# The user and group of the image.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 100
  fsGroup: 100
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
