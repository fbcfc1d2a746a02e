# Write the two secrets into .env first. Compose reads that file:
#
#   (umask 077; printf 'RUSSET_PASSWORD=%s\nRUSSET_BUS_SECRET=%s\n' $(openssl rand -hex 32) $(openssl rand -hex 32) > .env)
#
# `docker compose up`: one server, published on this machine's loopback address.
# `docker compose --profile cluster up -d cluster`: three masters and three replicas on ports 7000 to 7005 of this machine. They use
# its network, so that clients and nodes find each other under the same addresses, and listen on loopback only.
# Their consoles and metrics are on ports 8000 to 8005: open http://127.0.0.1:8000/.
x-secrets: &secrets
  # The tools in the containers log in with this variable.
  RUSSET_PASSWORD: &password ${RUSSET_PASSWORD:?write it into .env, as the head of compose.yaml shows}
  RUSSET_REQUIREPASS: *password
  RUSSET_MASTERAUTH: *password
  RUSSET_CLUSTER_BUS_SECRET: ${RUSSET_BUS_SECRET:?write it into .env, as the head of compose.yaml shows}
x-node: &node
  build: .
  profiles: [cluster]
  network_mode: host
  environment: *secrets
  stop_grace_period: 10m
  read_only: true
  cap_drop: [ALL]
services:
  russet:
    build: .
    environment:
      RUSSET_PASSWORD: *password
      RUSSET_REQUIREPASS: *password
    ports:
      - "127.0.0.1:6379:6379"
    volumes:
      - data:/data
    stop_grace_period: 10m
    read_only: true
    cap_drop: [ALL]
  node-7000:
    <<: *node
    command: [--port, "7000", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8000"]
    volumes: ["data-7000:/data"]
  node-7001:
    <<: *node
    command: [--port, "7001", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8001"]
    volumes: ["data-7001:/data"]
  node-7002:
    <<: *node
    command: [--port, "7002", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8002"]
    volumes: ["data-7002:/data"]
  node-7003:
    <<: *node
    command: [--port, "7003", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8003"]
    volumes: ["data-7003:/data"]
  node-7004:
    <<: *node
    command: [--port, "7004", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8004"]
    volumes: ["data-7004:/data"]
  node-7005:
    <<: *node
    command: [--port, "7005", --bind, 127.0.0.1, --cluster-enabled, "yes", --cluster-bus-require-auth, "yes",
              --http-port, "8005"]
    volumes: ["data-7005:/data"]
  # Makes a cluster of the six, and ends.
  cluster:
    <<: *node
    depends_on: [node-7000, node-7001, node-7002, node-7003, node-7004, node-7005]
    command: [cluster, create, "7000", "7001", "7002", "7003", "7004", "7005", --replicas=1, --wait=60, --yes]
    healthcheck: { disable: true }
    restart: on-failure
volumes:
  data:
  data-7000:
  data-7001:
  data-7002:
  data-7003:
  data-7004:
  data-7005:
