# Mirrors the stores of the three nodes in docker-compose.yml to PostgreSQL:
#
#   (umask 077 && echo "KVSTORE_DB_PASSWORD=$(openssl rand -hex 16)" >> .env)
#   docker compose -f docker-compose.yml -f docker-compose.postgres.yml up -d --build
#   docker compose exec postgres psql -U fastkv -c 'SELECT key, value FROM node_1.kv'
#
# See docs/postgres.md for the tables. KVSTORE_DB_PASSWORD is the password of the database's superuser, which the first
# start stores. The database has no published port.
version: "3.8"

x-node: &node
  image: ${KVSTORE_IMAGE:-fastkv:0.7.0.dev0-postgres}
  build:
    context: .
    args: {WITH: postgres}
  environment:
    KV_STORAGE_ENGINE: postgres
    KV_DB_HOST: postgres
    KV_DB_PASSWORD: &password ${KVSTORE_DB_PASSWORD:?set it to a random password in .env, as in docs/postgres.md}
    KV_DB_SSLMODE: disable      # Compose's network does not leave this machine

services:
  kvstore-node-1: {<<: *node}
  kvstore-node-2: {<<: *node}
  kvstore-node-3: {<<: *node}

  postgres:
    image: ${KVSTORE_DB_IMAGE:-postgres:15}
    restart: unless-stopped
    networks: [kvstore]
    environment:
      POSTGRES_USER: fastkv
      POSTGRES_DB: fastkv
      POSTGRES_PASSWORD: *password
    volumes: ["kvstore-postgres:/var/lib/postgresql/data"]

volumes:
  kvstore-postgres:
