apiVersion: v2
name: ipfs-cluster
description: An IPFS cluster with an embedded IPFS node or a Kubo sidecar in each pod
version: 0.4.0
# Sidecar containers are enabled by default from this version on.
kubeVersion: ">=1.29.0-0"
