# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvstore
  labels:
    app.kubernetes.io/name: kvstore
spec:
  serviceName: kvstore-peers
  replicas: 3
  # Start all pods together, because none is ready without a majority. Updates still proceed one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      app.kubernetes.io/name: kvstore
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvstore
      annotations:
        checksum/config: a2ddeb1a017be1d62de478c7406f33710e8883bdebc6f3103fe356503a91e9cf
    spec:
      automountServiceAccountToken: false
      # A Service named kv-http would otherwise set KV_HTTP_PORT.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Longer than preStop plus the request timeout.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: kvstore
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kvstore
      initContainers:
        # An init container does not run again when a removed node exits, so that node cannot add itself back.
        - name: prepare
          image: fastkv:0.4.1.dev0
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: ["/bin/bash", "-ec"]
          args:
            - |
              ((node = ${POD_NAME##*-} + 1))
              if ((node > 3)); then
                  python /etc/kvstore/members.py join "${POD_NAME##*-}"
              fi
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: FASTKV_CA, value: /etc/kvstore-tls/ca.crt}
            - {name: FASTKV_USER, value: admin}
            - {name: FASTKV_PASSWORD_FILE, value: /etc/kvstore-admin/password}
            - {name: RELEASE_NAME, value: "kvstore"}
            - name: FASTKV_ENDPOINTS
              value: kvstore-0.kvstore-peers:9001,kvstore-1.kvstore-peers:9001,kvstore-2.kvstore-peers:9001
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/fastkv}
            - {name: config, mountPath: /etc/kvstore, readOnly: true}
            - {name: tls, mountPath: /etc/kvstore-tls, readOnly: true}
            - {name: admin, mountPath: /etc/kvstore-admin, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: fastkv
          image: fastkv:0.4.1.dev0
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          command: ["/bin/bash", "-ec"]
          # Ordinals count from 0, and nodes from 1.
          args:
            - |
              (umask 077 && { printf admin: && cat "$FASTKV_PASSWORD_FILE"; } > /dev/shm/first-user)
              ((node = ${POD_NAME##*-} + 1))
              ((node <= 3)) || exec fastkv serve --config /etc/kvstore/join.yaml --node-id "node-$node" --join
              exec fastkv serve --config /etc/kvstore/cluster.yaml --node-id "node-$node"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: FASTKV_CA, value: /etc/kvstore-tls/ca.crt}
            - {name: FASTKV_USER, value: admin}
            - {name: FASTKV_PASSWORD_FILE, value: /etc/kvstore-admin/password}
            - {name: FASTKV_ENDPOINTS, value: "localhost:9001"}
            - {name: KV_REDIS_ADVERTISE_ADDRESS, value: "$(POD_NAME).kvstore-peers:6379"}
            - {name: KV_REDIS_CLUSTER_ADVERTISE_ADDRESS, value: "$(POD_NAME).kvstore-peers:7000"}
            - {name: KV_ETCD_ADVERTISE_URL, value: "https://$(POD_NAME).kvstore-peers:2379"}
          ports:
            - {name: etcd, containerPort: 2379}
            - {name: http, containerPort: 8081}
            - {name: raft, containerPort: 9001}
            - {name: redis, containerPort: 6379}
            - {name: redis-cluster, containerPort: 7000}
            - {name: sentinel, containerPort: 26379}
          # Allow ten minutes for reading a long log before the liveness probe starts.
          startupProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          # Checks the process, not whether it has a leader, which a restart would not fix.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                # Transfer leadership while the node still accepts requests, and continue even if that fails (no
                # majority). Then wait five seconds for the Services to stop routing requests here.
                command:
                  - /bin/bash
                  - -c
                  - |
                    ((node = ${POD_NAME##*-} + 1))
                    fastkv leader transfer --from "node-$node" --timeout 10
                    sleep 5
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: "1"
              memory: 1Gi
          volumeMounts:
            - {name: data, mountPath: /var/lib/fastkv}
            - {name: config, mountPath: /etc/kvstore, readOnly: true}
            - {name: tls, mountPath: /etc/kvstore-tls, readOnly: true}
            - {name: admin, mountPath: /etc/kvstore-admin, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: kvstore}
        - name: tls
          secret: {secretName: kvstore-tls, defaultMode: 0440}
        - name: admin
          secret: {secretName: kvstore-admin, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          app.kubernetes.io/name: kvstore
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
