# Two stages: build with Rust, serve from a small image as a user without rights.
FROM rust:1.95-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends build-essential && rm -rf /var/lib/apt/lists/*
WORKDIR /src
COPY Cargo.toml Cargo.lock ./
COPY .cargo .cargo
COPY crates crates
COPY src src
COPY benches benches
COPY tests/sim tests/sim
RUN cargo build --profile tuned --locked --bin russet && strip --strip-debug target/tuned/russet

FROM debian:bookworm-slim
RUN useradd --system --home-dir /data --create-home russet
COPY --from=build /src/target/tuned/russet /usr/local/bin/russet
COPY scripts/cluster /usr/local/bin/russet-cluster
COPY scripts/servers.sh /usr/local/bin/
COPY deploy/packaging/container-start deploy/packaging/container-health /usr/local/bin/
COPY config/russet.conf /etc/russet/russet.conf
# Clients come from outside the container.
RUN sed -i 's/^#protected-mode yes$/protected-mode no/' /etc/russet/russet.conf \
  && for name in redis-server redis-sentinel redis-check-rdb redis-check-aof; do ln -s russet /usr/local/bin/$name; done
USER russet
WORKDIR /data
VOLUME /data
EXPOSE 6379
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["container-health"]
ENTRYPOINT ["container-start"]
