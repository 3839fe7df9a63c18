# Runs the three nodes of docker-compose.yml on a swarm, with the certificates and password as Swarm secrets:
#
#   docker stack deploy -c docker-compose.yml -c docker-compose.swarm.yml kv
#
# See docs/deployment.md for how to create the files in certs/. Swarm secrets are immutable: after renewing a file,
# deploy with KVSTORE_SECRETS=2, then 3, and so on.
version: "3.8"

x-node: &node
  environment: {FASTKV_PASSWORD_FILE: /run/secrets/kvstore-password}
  secrets:
    - {source: kvstore-ca, target: /var/lib/fastkv/certs/ca.crt}
    - {source: kvstore-cert, target: /var/lib/fastkv/certs/nodes.crt}
    - {source: kvstore-key, target: /var/lib/fastkv/certs/nodes.key, uid: "10001", mode: 0400}
    - {source: kvstore-password, uid: "10001", mode: 0400}

# A node is tied to its volume, and volumes are local to a machine, so a label pins each service to its machine.
services:
  kvstore-node-1:
    <<: *node
    deploy: {placement: {constraints: ["node.labels.kvstore-node-1 == true"]}}
  kvstore-node-2:
    <<: *node
    deploy: {placement: {constraints: ["node.labels.kvstore-node-2 == true"]}}
  kvstore-node-3:
    <<: *node
    deploy: {placement: {constraints: ["node.labels.kvstore-node-3 == true"]}}

secrets:
  kvstore-ca: {file: certs/ca.crt, name: "kvstore-ca-${KVSTORE_SECRETS:-1}"}
  kvstore-cert: {file: certs/nodes.crt, name: "kvstore-cert-${KVSTORE_SECRETS:-1}"}
  kvstore-key: {file: certs/nodes.key, name: "kvstore-key-${KVSTORE_SECRETS:-1}"}
  kvstore-password: {file: certs/password, name: "kvstore-password-${KVSTORE_SECRETS:-1}"}
