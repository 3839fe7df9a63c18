# Envoy's Redis proxy in front of shards, for clients that know nothing of Redis Cluster. See docs/envoy.md.
# It logs in for its clients, so run it beside the application. Adapt the addresses, the user and the two files.
static_resources:
  listeners:
    - address:
        socket_address: {address: 127.0.0.1, port_value: 6379}
      filter_chains:
        - filters:
            - name: envoy.filters.network.redis_proxy
              typed_config:
                "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProxy
                stat_prefix: fastkv
                prefix_routes:
                  catch_all_route: {cluster: fastkv}
                settings:
                  op_timeout: 15s             # outlasts a node's own timeouts, whose errors tell the outcome
                  enable_redirection: true    # follows MOVED during a split
                  dns_cache_config: {name: fastkv, dns_lookup_family: V4_PREFERRED}     # MOVED may name a host
                faults:                       # Envoy would send WATCH and EXEC on different connections
                  - {fault_type: ERROR, commands: [watch], fault_enabled: {default_value: {numerator: 100}}}
                custom_commands: [
                  # Envoy would split these by key, so they would not be atomic.
                  del, mget, mset, touch, unlink,
                  # Envoy would omit these from a transaction, and commit the rest. The nodes refuse the unsafe ones.
                  blmove, blmpop, blpop, brpop, brpoplpush, bzmpop, bzpopmax, bzpopmin, delex, delifeq, digest,
                  eval_ro, evalsha_ro, exists, expiretime, fcall, fcall_ro, hgetdel, hgetex, hsetex, lcs, lmpop,
                  memory, move, msetex, pexpiretime, restore-asking, scan, select, sintercard, spublish, xackdel,
                  xdelex, xgroup, xinfo, xread, xreadgroup, xsetid, zintercard, zmpop,
                  json.arrappend, json.arrindex, json.arrinsert, json.arrlen, json.arrpop, json.arrtrim, json.clear,
                  json.debug, json.del, json.forget, json.get, json.merge, json.mget, json.mset, json.numincrby,
                  json.nummultby, json.objkeys, json.objlen, json.resp, json.set, json.strappend, json.strlen,
                  json.toggle, json.type,
                ]
  clusters:
    - name: fastkv
      connect_timeout: 5s
      lb_policy: CLUSTER_PROVIDED
      dns_lookup_family: V4_PREFERRED
      load_assignment:
        cluster_name: fastkv
        endpoints:
          - lb_endpoints:                     # any nodes; Envoy discovers the others
              - endpoint: {address: {socket_address: {address: a1, port_value: 7000}}}
              - endpoint: {address: {socket_address: {address: b1, port_value: 7000}}}
      cluster_type:
        name: envoy.clusters.redis
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.clusters.redis.v3.RedisClusterConfig
          cluster_refresh_rate: 1s
          redirect_refresh_interval: 0.1s
          redirect_refresh_threshold: 1
          failure_refresh_threshold: 1
      typed_extension_protocol_options:
        envoy.filters.network.redis_proxy:
          "@type": type.googleapis.com/envoy.extensions.filters.network.redis_proxy.v3.RedisProtocolOptions
          # The user is `app`. Keep this login and its prefix, even without authentication: it tells the nodes that
          # clients share the connection. Without it, one client's SELECT would move the others to its database.
          auth_username: {inline_string: "proxy\tapp"}
          auth_password: {filename: /etc/envoy/password}      # without a line break
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_params: {tls_maximum_protocol_version: TLSv1_3}
            validation_context:
              trusted_ca: {filename: /etc/envoy/ca.crt}
