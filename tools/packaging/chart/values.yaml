# docs/operating/HELM.md explains these values. Set either `masters` or `cell.enabled`.

# The masters of an existing cell, as HOST or HOST:PORT.
masters: []
# The directory in the cell that has the volumes. Each installation needs its own.
root: /kubernetes
# The name of the CSI driver. It cannot change while volumes refer to it.
driverName: csi.martlet
# The DNS domain of the cluster.
clusterDomain: cluster.local
# File, ReadWriteOnceWithFSType or None. With None, a pod's fsGroup changes no file.
fsGroupPolicy: File
# A ResourceQuota that admits the system's priority classes: true, false, or auto for GKE.
priorityQuota: auto

image:
  repository: localhost/martlet
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Each Secret has one item, named `key`. Empty names mean RELEASE-cell-key, RELEASE-controller-key
# and RELEASE-node-key.
keys:
  # With an existing cell, name a Secret with its key here, and a Job creates the other two.
  # Leave it empty if you create them yourself.
  cellSecret: ""
  controllerSecret: ""
  nodeSecret: ""
  # The key of the S3 gateways. If empty, the Job creates one from `martlet key new --gateway`.
  s3Secret: ""

storageClass:
  create: true
  name: martlet
  default: false
  reclaimPolicy: Delete
  # goal, files, keepDeleted, code, coldAfter, media and coldMedia
  parameters: {}
  mountOptions: []

snapshots:
  # true, false, or auto: if the cluster has the API snapshot.storage.k8s.io/v1.
  enabled: auto
  className: martlet
  deletionPolicy: Delete

controller:
  replicas: 1
  extraArgs: []
  priorityClassName: system-cluster-critical
  resources:
    requests: {cpu: 10m, memory: 64Mi}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.1.2
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.0.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0
  # Also of the notifier in each server's pod.
  resources:
    requests: {cpu: 10m, memory: 32Mi}

# The plugin and the holder. They have no limits, because all mounts of a node run in the plugin.
node:
  # The kubelet's --root-dir, exactly as it is given there.
  kubeletDirectory: /var/lib/kubelet
  # The holder aborts the mounts after this time without a plugin.
  abortAfter: 10m
  # Empty for the runtime's default.
  holderSELinuxType: spc_t
  priorityClassName: system-node-critical
  requests: {cpu: 50m, memory: 256Mi}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations:
    - operator: Exists

cell:
  enabled: false
  # The replicas of each chunk in a new cell.
  goal: 3
  # With `required`, no two servers of a role share a node. With `preferred`, they can, so the cell
  # fits a cluster with fewer nodes, but one node can have a quorum or all replicas of a file.
  antiAffinity: required
  # A node label, such as topology.kubernetes.io/zone. The servers of each role spread evenly over it.
  spreadOver: ""
  priorityClassName: system-cluster-critical
  masters:
    # 1, 3, 5 or 7. It cannot change after the installation.
    replicas: 3
    # The default class of the cluster if empty. It must not be a class of Martlet.
    storageClass: ""
    size: 10Gi
    extraArgs: []
    resources:
      requests: {cpu: 100m, memory: 256Mi}
    podLabels: {}
    podAnnotations: {}
    nodeSelector: {}
    tolerations: []
  chunkservers:
    replicas: 3
    storageClass: ""
    size: 100Gi
    extraArgs: []
    resources:
      requests: {cpu: 100m, memory: 256Mi}
    podLabels: {}
    podAnnotations: {}
    nodeSelector: {}
    tolerations: []

# S3 gateways and their Service, RELEASE-s3.
s3:
  enabled: false
  replicas: 2
  # The directory whose subdirectories are the buckets. It is created if it is missing.
  root: /s3
  # The name under which clients reach the gateways. The default is the Service's full name.
  domain: ""
  # A Secret of the type kubernetes.io/tls. Without it, the cell's CA issues the certificate.
  tlsSecret: ""
  # For example --plain behind a proxy, or --access-log=-
  extraArgs: []
  service:
    type: ClusterIP
    port: 9000
    annotations: {}
  priorityClassName: ""
  resources:
    requests: {cpu: 100m, memory: 256Mi}
  podLabels: {}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
