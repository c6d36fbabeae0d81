# Three peers to try things out: docker compose -f packaging/compose.yaml up
# The first has an IPFS node of its own and is enough alone (… up cluster0); the others have a Kubo daemon each.
# On the host are the API of the first, ipfs-cluster-ctl peers ls, and its files: http://127.0.0.1:9098/ipfs/CID
# Configurations and data go into packaging/compose/. First put a secret into the shell, and keep it for later starts:
#   export CLUSTER_SECRET=$(openssl rand -hex 32)

x-kubo: &kubo
  image: ipfs/kubo:v0.43.2

x-cluster: &cluster
  image: ipfs-cluster:latest
  build:
    context: ..
    dockerfile: packaging/Dockerfile

x-environment: &environment
  CLUSTER_SECRET: ${CLUSTER_SECRET:?set it to the output of openssl rand -hex 32}
  # everyone who has the secret may write
  CLUSTER_CRDT_TRUSTEDPEERS: "*"
  # found sooner
  CLUSTER_MONITORPINGINTERVAL: 2s

services:
  cluster0:
    <<: *cluster
    container_name: cluster0
    command: ["daemon", "--embedded"]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: cluster0
      # reached from the host
      CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9094
      CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS: /ip4/0.0.0.0/tcp/9098
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9098:9098"]
    volumes: ["./compose/cluster0:/data/ipfs-cluster"]

  ipfs1:
    <<: *kubo
    container_name: ipfs1
    volumes: ["./compose/ipfs1:/data/ipfs"]
  cluster1:
    <<: *cluster
    container_name: cluster1
    depends_on: [ipfs1]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: cluster1
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs1/tcp/5001
    volumes: ["./compose/cluster1:/data/ipfs-cluster"]

  ipfs2:
    <<: *kubo
    container_name: ipfs2
    volumes: ["./compose/ipfs2:/data/ipfs"]
  cluster2:
    <<: *cluster
    container_name: cluster2
    depends_on: [ipfs2]
    environment:
      <<: *environment
      CLUSTER_PEERNAME: cluster2
      CLUSTER_IPFSHTTP_NODEMULTIADDRESS: /dns4/ipfs2/tcp/5001
    volumes: ["./compose/cluster2:/data/ipfs-cluster"]
