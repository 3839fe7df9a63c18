# Publishes the ports for Redis and etcd clients, and announces them under the name KVSTORE_HOST. See docs/deployment.md.
#
#   docker compose -f docker-compose.yml -f docker-compose.ports.yml up -d
#
# Clients on the network `kvstore` do not need this file.
version: "3.8"

services:
  kvstore-node-1:
    environment:
      KV_REDIS_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_REDIS_PORT_1:-6379}
      KV_REDIS_CLUSTER_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_CLUSTER_PORT_1:-7000}
      KV_ETCD_ADVERTISE_URL: https://${KVSTORE_HOST:-localhost}:${KVSTORE_ETCD_PORT_1:-2379}
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_REDIS_PORT_1:-6379}:6379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_SENTINEL_PORT_1:-26379}:26379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_CLUSTER_PORT_1:-7000}:7000"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_ETCD_PORT_1:-2379}:2379"

  kvstore-node-2:
    environment:
      KV_REDIS_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_REDIS_PORT_2:-6380}
      KV_REDIS_CLUSTER_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_CLUSTER_PORT_2:-7001}
      KV_ETCD_ADVERTISE_URL: https://${KVSTORE_HOST:-localhost}:${KVSTORE_ETCD_PORT_2:-2380}
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_REDIS_PORT_2:-6380}:6379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_SENTINEL_PORT_2:-26380}:26379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_CLUSTER_PORT_2:-7001}:7000"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_ETCD_PORT_2:-2380}:2379"

  kvstore-node-3:
    environment:
      KV_REDIS_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_REDIS_PORT_3:-6381}
      KV_REDIS_CLUSTER_ADVERTISE_ADDRESS: ${KVSTORE_HOST:-localhost}:${KVSTORE_CLUSTER_PORT_3:-7002}
      KV_ETCD_ADVERTISE_URL: https://${KVSTORE_HOST:-localhost}:${KVSTORE_ETCD_PORT_3:-2381}
    ports:
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_REDIS_PORT_3:-6381}:6379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_SENTINEL_PORT_3:-26381}:26379"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_CLUSTER_PORT_3:-7002}:7000"
      - "${KVSTORE_BIND:-127.0.0.1}:${KVSTORE_ETCD_PORT_3:-2381}:2379"
