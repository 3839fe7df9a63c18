apiVersion: v2
name: fastkv
description: A replicated, strongly consistent key-value store for Redis, etcd and HTTP clients
type: application
version: 0.7.0-dev0
appVersion: 0.7.0.dev0
kubeVersion: ">=1.27.0-0"
keywords: [raft, redis, etcd, key-value]
