# A three-node cluster: docker compose up -d --build. The file also works with `docker stack deploy`. See
# docs/deployment.md.
#
# The first start generates certificates, and creates the user `admin` with the password in KVSTORE_PASSWORD. If that is
# unset, run: docker compose exec kvstore-node-1 fastkv user init admin
#
# Ports are published on 127.0.0.1, or on KVSTORE_BIND. Swarm mode ignores this and publishes on every interface.
# KVSTORE_IMAGE sets the image; KVSTORE_HTTP_PORT_1 and similar variables set the host ports.
# docker-compose.ports.yml also publishes the ports for Redis and etcd clients.
version: "3.8"

x-node: &node
  image: ${KVSTORE_IMAGE:-fastkv:0.7.0.dev0}
  build: .
  restart: unless-stopped
  # Time to transfer leadership and finish accepted requests.
  stop_grace_period: 60s
  networks: [kvstore]
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Checks liveness. `fastkv-healthcheck /readyz` checks readiness, but must not trigger restarts: a node without a
  # leader is only waiting for its peers.
  healthcheck:
    test: ["CMD", "fastkv-healthcheck"]
    interval: 2s
    timeout: 3s
    retries: 5
    start_period: 300s
  logging:
    driver: json-file
    options: {max-size: 10m, max-file: "5"}
  # For `docker stack deploy`. A node is tied to its volume, so never run more than one replica of a service. On a swarm
  # with several machines, pin each service to one with placement.constraints.
  deploy:
    replicas: 1
    update_config: {order: stop-first, parallelism: 1}
    restart_policy: {condition: any, delay: 2s}
    resources:
      limits: {memory: 2G}

services:
  kvstore-node-1:
    <<: *node
    hostname: kvstore-node-1
    environment: &environment
      KV_CONFIG: /etc/fastkv/compose.yaml
      RAFT_NODE_ID: node-1
      KV_RAFT_PORT: "9001"
      KV_HTTP_PORT: "8081"      # also used by the health check
      FASTKV_USER: ${KVSTORE_USER:-admin}
      FASTKV_PASSWORD: ${KVSTORE_PASSWORD:-}
    volumes: ["kvstore-data-1:/var/lib/fastkv", "kvstore-certs:/var/lib/fastkv/certs"]
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_HTTP_PORT_1:-8081}:8081"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_RAFT_PORT_1:-9001}:9001"

  kvstore-node-2:
    <<: *node
    hostname: kvstore-node-2
    environment: {<<: *environment, RAFT_NODE_ID: node-2, KV_RAFT_PORT: "9002", KV_HTTP_PORT: "8082"}
    volumes: ["kvstore-data-2:/var/lib/fastkv", "kvstore-certs:/var/lib/fastkv/certs"]
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_HTTP_PORT_2:-8082}:8082"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_RAFT_PORT_2:-9002}:9002"

  kvstore-node-3:
    <<: *node
    hostname: kvstore-node-3
    environment: {<<: *environment, RAFT_NODE_ID: node-3, KV_RAFT_PORT: "9003", KV_HTTP_PORT: "8083"}
    volumes: ["kvstore-data-3:/var/lib/fastkv", "kvstore-certs:/var/lib/fastkv/certs"]
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_HTTP_PORT_3:-8083}:8083"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_RAFT_PORT_3:-9003}:9003"

networks:
  kvstore:

volumes:
  kvstore-data-1:
  kvstore-data-2:
  kvstore-data-3:
  kvstore-certs:
