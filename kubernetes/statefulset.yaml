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
  # Start all pods together, because none is ready without a majority. Updates still proceed one pod at a time, but
  # ignore the pods with lower ordinals, so preStop waits for those.
  podManagementPolicy: Parallel
  # Without a partition, a broken pod that is deleted during an update would return with its old template.
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 0}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels:
      app.kubernetes.io/name: kvstore
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvstore
      annotations:
        checksum/config: 2ba4d6dae3756879b5130b9441f87ad33869eb6845f1a7faa0b4f974a25dbe5a
    spec:
      automountServiceAccountToken: false
      # A Service named kv-http would otherwise set KV_HTTP_PORT.
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      # How long preStop may wait for a voter that is down.
      terminationGracePeriodSeconds: 3600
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
          image: fastkv:0.7.0.dev0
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
          image: fastkv:0.7.0.dev0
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
            - {name: KV_ADVERTISE_HOST, value: "$(POD_NAME).kvstore-peers"}
            - {name: KV_REDIS_ADVERTISE_ADDRESS, value: "$(POD_NAME).kvstore-peers:6379"}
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
            terminationGracePeriodSeconds: 60
          # Checks the process, not whether it has a leader, which a restart would not fix.
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop:
              exec:
                # Keep voting while another voter is down, and report that in the container's log. Transfer leadership
                # while the node still accepts requests, and continue even if that fails (no majority). Then wait five
                # seconds for the Services to stop routing requests here.
                command:
                  - /bin/bash
                  - -c
                  - |
                    ((node = ${POD_NAME##*-} + 1))
                    python /etc/kvstore/members.py stop "${POD_NAME##*-}" 2>&1 | tee /proc/1/fd/2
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
