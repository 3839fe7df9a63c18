# Envoy's Redis proxy in front of shards, for clients that know nothing of Redis Cluster. See docs/scale-out.md.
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
          auth_username: {inline_string: app}
          auth_password: {filename: /etc/envoy/password}      # without a line break
      transport_socket:
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
          common_tls_context:
            tls_params: {tls_maximum_protocol_version: TLSv1_3}
            validation_context:
              trusted_ca: {filename: /etc/envoy/ca.crt}
