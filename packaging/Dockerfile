# The image of a peer: paths, ports, user, variables and entry script are those of ipfs/ipfs-cluster, so that it can take
# that image's place. From the top folder: docker build -f packaging/Dockerfile -t ipfs-cluster .
ARG RUST_VERSION=1.100
ARG ALPINE_VERSION=3.22

FROM rust:${RUST_VERSION}-alpine AS build
RUN apk add --no-cache build-base cmake linux-headers perl
WORKDIR /src
COPY . .
# the commit that the peer reports, because .git is not copied
ARG IPFS_CLUSTER_COMMIT
# on Alpine the target is musl, and programs are static
RUN cargo build --release --locked --bin ipfs-cluster-service \
    && mkdir /out \
    && cp target/release/ipfs-cluster-service /out/ \
    && for program in ctl follow repl; do ln -s ipfs-cluster-service "/out/ipfs-cluster-$program"; done

FROM alpine:${ALPINE_VERSION}
LABEL org.opencontainers.image.description="Pinset orchestration for IPFS"
LABEL org.opencontainers.image.licenses="Apache-2.0 OR MIT"
RUN apk add --no-cache ca-certificates su-exec tini

ENV IPFS_CLUSTER_PATH=/data/ipfs-cluster
ENV IPFS_CLUSTER_CONSENSUS=crdt

COPY --from=build /out/ /usr/local/bin/
COPY packaging/entrypoint.sh /usr/local/bin/entrypoint.sh
RUN mkdir -p "$IPFS_CLUSTER_PATH" \
    && adduser -D -h "$IPFS_CLUSTER_PATH" -u 1000 -G users ipfs \
    && chown ipfs:users "$IPFS_CLUSTER_PATH"

# REST API, IPFS proxy, swarm
EXPOSE 9094
EXPOSE 9095
EXPOSE 9096
VOLUME $IPFS_CLUSTER_PATH
ENTRYPOINT ["/sbin/tini", "--", "/usr/local/bin/entrypoint.sh"]
CMD ["daemon"]
