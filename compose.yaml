# `docker compose up`: one server, reachable from this machine only.
# `docker compose --profile cluster up -d cluster`: three masters and three replicas on ports 7000 to 7005 of this machine. They use
# its network, so that clients and nodes find each other under the same addresses, and listen on loopback only. The default bus
# secret is public: set RUSSET_BUS_SECRET before you bind to another address.
# Their consoles and metrics are on ports 8000 to 8005: open http://127.0.0.1:8000/.
x-secret: &secret ${RUSSET_BUS_SECRET:-for-loopback-use-only}
x-node: &node
  build: .
  profiles: [cluster]
  network_mode: host
  stop_grace_period: 10m
  read_only: true
  cap_drop: [ALL]
services:
  russet:
    build: .
    ports:
      - "127.0.0.1:6379:6379"
    volumes:
      - data:/data
    stop_grace_period: 10m
    read_only: true
    cap_drop: [ALL]
  node-7000:
    <<: *node
    command: [--port, "7000", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8000"]
    volumes: ["data-7000:/data"]
  node-7001:
    <<: *node
    command: [--port, "7001", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8001"]
    volumes: ["data-7001:/data"]
  node-7002:
    <<: *node
    command: [--port, "7002", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8002"]
    volumes: ["data-7002:/data"]
  node-7003:
    <<: *node
    command: [--port, "7003", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8003"]
    volumes: ["data-7003:/data"]
  node-7004:
    <<: *node
    command: [--port, "7004", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8004"]
    volumes: ["data-7004:/data"]
  node-7005:
    <<: *node
    command: [--port, "7005", --bind, 127.0.0.1, --cluster-enabled, "yes", --protected-mode, "yes",
              --cluster-bus-secret, *secret, --cluster-bus-require-auth, "yes", --http-port, "8005"]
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
