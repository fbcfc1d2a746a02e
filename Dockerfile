# The default target never runs as root. `--target drop-in` follows the conventions of the official Redis and Valkey
# images instead, for other projects' charts and Compose files. docs/start/docker.md describes both.
FROM rust:1.100-slim-bookworm AS build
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
COPY LICENSE-APACHE LICENSE-MIT ./
COPY scripts/licenses scripts/
COPY scripts/ci/artifacts scripts/ci/artifacts
RUN bash scripts/licenses /licenses

FROM debian:bookworm-slim AS common
# `russet cli` and `russet migrate` verify managed services against the public CAs.
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
RUN groupadd --system --gid 999 russet && useradd --system --uid 999 --gid 999 --home-dir /data --create-home russet
COPY --from=build /russet /usr/local/bin/russet
COPY --from=build /licenses /usr/share/doc/russet
COPY scripts/cluster /usr/local/bin/russet-cluster
COPY scripts/servers.sh /usr/local/bin/
COPY deploy/packaging/container-start deploy/packaging/container-health /usr/local/bin/
COPY config/russet.conf /etc/russet/russet.conf
# COPY keeps the modes of the checkout, which depend on its umask.
RUN cd /usr/local/bin && chmod 755 russet-cluster container-start container-health /etc/russet \
  && chmod 644 servers.sh /etc/russet/russet.conf
RUN cd /usr/local/bin && for product in redis valkey; do \
    ln -s container-start $product-server || exit; \
    for tool in cli sentinel check-rdb check-aof; do ln -s russet $product-$tool || exit; done; \
  done
WORKDIR /data
EXPOSE 6379

FROM common AS drop-in
# Scripts and `user:` settings refer to the server's user by these names.
RUN for name in redis valkey; do \
    groupadd --system --non-unique --gid 999 $name || exit; \
    useradd --system --non-unique --uid 999 --gid 999 --home-dir /data $name || exit; \
  done
# Debian 12 has Redis 7.0, under the BSD license. The package's file checkers are Redis's server under other names.
# Its private directories would hide a file that is mounted in them from other users.
RUN apt-get update && apt-get install -y --no-install-recommends netcat-openbsd redis-tools \
  && rm -rf /var/lib/apt/lists/* /usr/bin/redis-check-aof /usr/bin/redis-check-rdb \
    /etc/redis /var/lib/redis /var/log/redis
COPY deploy/packaging/container-cli deploy/packaging/container-nc /usr/local/bin/
RUN cd /usr/local/bin && chmod 755 container-cli container-nc && ln -s container-nc nc \
  && ln -sf container-cli redis-cli && ln -sf container-cli valkey-cli \
  && ln -s /usr/bin/redis-benchmark valkey-benchmark && ln -s container-start docker-entrypoint.sh
# Scripts for the Alpine images use `[[`, and expect `sh -c` to exec a single command. Debian's dash does neither.
# Some call the shell by its Alpine name.
RUN ln -sf bash /bin/sh && ln -s bash /bin/ash
# A new volume starts empty, and any user can write to it. Valkey's image has the second directory for Unix sockets.
RUN find /data -mindepth 1 -delete && install -d -m 1777 -o 999 -g 999 /data /run/valkey
# Like the images that it replaces, this one serves any client unless a password is set. So do its sentinels.
ENV RUSSET_DEFAULT_PROTECTED_MODE=no
# Some builders discard changes to a directory after it is declared a volume.
VOLUME /data
ENTRYPOINT ["docker-entrypoint.sh"]
CMD ["redis-server"]

# The last stage is the default target.
FROM common AS non-root
# Kubernetes can verify `runAsNonRoot` only for a numeric user.
USER 999
VOLUME /data
HEALTHCHECK --interval=10s --timeout=6s --start-period=30s CMD ["container-health"]
ENTRYPOINT ["container-start"]
