apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvstore
  labels: {app.kubernetes.io/name: kvstore}
spec:
  serviceName: kvstore-peers
  replicas: 3
  # Start all pods together: a node is ready only once a majority is running, so waiting for the first pod would never
  # end. Rolling updates still proceed one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  # Keep the volumes when the StatefulSet is deleted or scaled down. They must be deleted explicitly.
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  selector:
    matchLabels: {app.kubernetes.io/name: kvstore}
  template:
    metadata:
      labels: {app.kubernetes.io/name: kvstore}
    spec:
      automountServiceAccountToken: false
      # Do not inject variables for Services: a Service named kv-http would set KV_HTTP_PORT.
      enableServiceLinks: false
      # Longer than preStop plus the request timeout.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      # Never schedule two nodes on the same machine.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: kvstore}
      containers:
        - name: fastkv
          image: fastkv:0.4.0.dev0
          imagePullPolicy: IfNotPresent
          # kvstore-0 is node-1: ordinals count from 0, nodes from 1.
          command: ["/bin/bash", "-ec"]
          args:
            - |
              ((node = ${POD_NAME##*-} + 1))
              exec fastkv serve --config /etc/kvstore/cluster.yaml --node-id "node-$node"
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            # Make the fastkv command in the pod connect to the local node as the first user.
            - {name: FASTKV_ENDPOINTS, value: "localhost:9001"}
            - {name: FASTKV_CA, value: /etc/kvstore-tls/ca.crt}
            - {name: FASTKV_USER, value: admin}
            - {name: FASTKV_PASSWORD_FILE, value: /etc/kvstore-admin/password}
          ports:
            - {name: raft, containerPort: 9001}
            - {name: http, containerPort: 8081}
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
          # Controls whether the pod receives requests.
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
            requests: {cpu: "1", memory: 1Gi}
            # The node sizes its buffers from the memory limit (docs/capacity.md#memory).
            # No CPU limit: a throttled node appears to be down.
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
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
          emptyDir: {sizeLimit: 16Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {app.kubernetes.io/name: kvstore}
      spec:
        accessModes: [ReadWriteOnce]
        # storageClassName: choose a class with fast, reliable fsync (docs/deployment.md).
        resources:
          requests: {storage: 10Gi}
