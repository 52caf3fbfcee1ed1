# Builds the programs and puts them into a small image. The entry point gives the folder to the user ipfs, and runs the
# programs as that user.
#   docker build -f deploy/Dockerfile -t ipfs-cluster .
# `--build-context programs=FOLDER` takes the three programs from that folder instead of compiling them.
# `--build-arg BASE=IMAGE` selects another Debian as the base.
ARG BASE=debian:bookworm-slim

FROM rust:1.100-slim-bookworm AS programs
RUN apt-get update && apt-get install -y --no-install-recommends make
WORKDIR /src
COPY . .
RUN cargo dist && cp target/dist/ipfs-cluster-service target/dist/ipfs-cluster-ctl target/dist/ipfs-cluster-follow /

FROM $BASE
# A base that has both packages needs no network.
RUN { dpkg -s ca-certificates tini >/dev/null 2>&1 \
        || { apt-get update && apt-get install -y --no-install-recommends ca-certificates tini; }; } \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 1000 --gid users --create-home --home-dir /data/ipfs-cluster ipfs
COPY --from=programs /ipfs-cluster-service /ipfs-cluster-ctl /ipfs-cluster-follow /usr/local/bin/
COPY deploy/entrypoint.sh /usr/local/bin/entrypoint.sh
ENV IPFS_CLUSTER_PATH=/data/ipfs-cluster IPFS_CLUSTER_CONSENSUS=crdt IPFS_CLUSTER_LOG_LEVEL=info
VOLUME /data/ipfs-cluster
EXPOSE 8080 9094 9095 9096 9097
ENTRYPOINT ["/usr/bin/tini", "--", "/usr/local/bin/entrypoint.sh"]
CMD ["up"]
