# Adds this machine to an existing cluster: IPFS_CLUSTER_JOIN=INVITATION docker compose -f packaging/compose.member.yaml up
# The invitation supplies the secret and the other settings of the cluster.

services:
  member:
    image: ipfs-cluster:latest
    build:
      context: ..
      dockerfile: packaging/Dockerfile
    container_name: member
    environment:
      IPFS_CLUSTER_JOIN: ${IPFS_CLUSTER_JOIN:?set it to an invitation from ipfs-cluster-service invite}
    ports: ["9096:9096", "4001:4001", "4001:4001/udp"]
    volumes: ["./compose/member:/data/ipfs-cluster"]
