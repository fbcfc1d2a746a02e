# Two stages: build with Rust, serve from a small image as a user without rights.
FROM rust:1.95-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends build-essential python3 redis-tools \
  && rm -rf /var/lib/apt/lists/* && rustup component add llvm-tools
WORKDIR /src
COPY Cargo.toml Cargo.lock build.rs ./
COPY .cargo .cargo
COPY crates crates
COPY src src
COPY benches benches
COPY tests/sim tests/sim
COPY scripts/build-pgo scripts/
# The build context has no .git directory.
ARG RUSSET_COMMIT
RUN program=$(bash scripts/build-pgo) && strip --strip-debug -o /russet "$program"

FROM debian:bookworm-slim
# `russet cli` and `russet migrate` verify managed services against the public CAs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
RUN useradd --system --home-dir /data --create-home russet
COPY --from=build /russet /usr/local/bin/russet
COPY scripts/cluster /usr/local/bin/russet-cluster
COPY scripts/servers.sh /usr/local/bin/
COPY deploy/packaging/container-start deploy/packaging/container-health /usr/local/bin/
COPY config/russet.conf /etc/russet/russet.conf
# COPY keeps the modes of the checkout, which depend on its umask.
RUN cd /usr/local/bin && chmod 755 russet-cluster container-start container-health /etc/russet \
  && chmod 644 servers.sh /etc/russet/russet.conf
# Clients come from outside the container.
RUN sed -i 's/^#protected-mode yes$/protected-mode no/' /etc/russet/russet.conf \
  && ln -s container-start /usr/local/bin/redis-server \
  && for name in redis-cli redis-sentinel redis-check-rdb redis-check-aof; do ln -s russet /usr/local/bin/$name; done
USER russet
WORKDIR /data
VOLUME /data
EXPOSE 6379
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["container-health"]
ENTRYPOINT ["container-start"]
