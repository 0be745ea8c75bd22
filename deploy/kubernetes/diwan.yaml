# A cluster of three nodes, each with its own volume. deploy/render-manifest generates this file
# from the chart in deploy/helm. docs/operations/containers.md shows how to set the image. Create a token:
#   kubectl create secret generic diwan-token --from-literal=token=$(openssl rand -hex 32)
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: diwan
  labels:
    app: diwan
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: diwan }
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: diwan-settings
  labels:
    app: diwan
data:
  diwan.toml: |
    bind = "0.0.0.0"
    cluster.auto_join = false
    cluster.balance_leaders = true
    cluster.token_file = "/token/token"
    log.format = "json"
    mq.release_unused_subscriptions = true
    peers = ["diwan-0.diwan-nodes:8701","diwan-1.diwan-nodes:8701","diwan-2.diwan-nodes:8701"]
    probe.listen = "0.0.0.0:8791"
    raft.begin_with_all = true
    security.allow = ["10.0.0.0/8","100.64.0.0/10","172.16.0.0/12","192.168.0.0/16","fc00::/7"]
    security.strict = true
---
apiVersion: v1
kind: Service
metadata:
  name: diwan-nodes
  labels:
    app: diwan
spec:
  # Nodes must resolve each other's names before they can become ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: diwan }
  ports:
    - { name: nodes, port: 8701 }
    - { name: probes, port: 8791 }
---
apiVersion: v1
kind: Service
metadata:
  name: diwan
  labels:
    app: diwan
spec:
  selector: { app: diwan }
  ports:
    - { name: registry, port: 9600 }
    - { name: registry-http, port: 9603 }
    - { name: registry-meta, port: 9615 }
    - { name: nacos, port: 8848 }
    - { name: nacos-grpc, port: 9848 }
    - { name: apollo-xxl-job, port: 8080 }
    - { name: transactions, port: 8091 }
    - { name: seata-http, port: 7091 }
    - { name: sagas, port: 8792 }
    - { name: mq-name-server, port: 9876 }
    - { name: mq-broker, port: 10911 }
    - { name: mq-grpc, port: 8081 }
    - { name: sentinel-tokens, port: 18730 }
    - { name: sentinel-http, port: 8719 }
    - { name: otlp-grpc, port: 4317 }
    - { name: otlp-http, port: 4318 }
    - { name: zipkin, port: 9411 }
    - { name: jaeger, port: 16686 }
    - { name: lookout, port: 7200 }
    - { name: prometheus, port: 9090 }
---
apiVersion: v1
kind: Service
metadata:
  name: diwan-discovery
  labels:
    app: diwan
spec:
  selector: { app: diwan }
  ports:
    - { name: registry, port: 9600 }
    - { name: registry-http, port: 9603 }
    - { name: nacos, port: 8848 }
    - { name: nacos-grpc, port: 9848 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: diwan
  labels:
    app: diwan
spec:
  serviceName: diwan-nodes
  replicas: 3
  # Start the pods in parallel, because bootstrapping the cluster needs all of them.
  podManagementPolicy: Parallel
  # A replaced pod has a new address. DNS caches and RocketMQ's routes keep the old one for 30 s.
  minReadySeconds: 30
  selector:
    matchLabels: { app: diwan }
  template:
    metadata:
      labels:
        app: diwan
      annotations:
        prometheus.io/port: "8791"
        prometheus.io/scrape: "true"
        # A node reads its settings only at its start, so a change must replace the pods.
        checksum/settings: "0d2bc4c82b851077a1aee6795eca38a06abd832822c6f16d66587039a922707e"
    spec:
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 10001
        runAsNonRoot: true
        runAsUser: 10001
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: diwan }
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: diwan }
      containers:
        - name: diwan
          image: "diwan:0.4.0"
          imagePullPolicy: IfNotPresent
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 500m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          # Members cannot be renamed, so they keep their short names. Clients get the full ones.
          args: ["server", "--config", "/etc/diwan/diwan.toml", "--data", "/data/node", "--node", "$(POD).diwan-nodes:8701"]
          env:
            - name: POD
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: DIWAN__ADVERTISE
              value: $(POD).diwan-nodes.$(NAMESPACE).svc.cluster.local
            # Kubernetes 1.35 and later copy this label from the host. It is empty before that.
            - name: DIWAN__ZONE
              valueFrom:
                fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/zone']" }
            - name: DIWAN__JOB__ACCESS_TOKEN
              valueFrom:
                secretKeyRef:
                  name: "diwan-job-token"
                  key: token
                  optional: true
          ports:
            - { name: nodes, containerPort: 8701 }
            - { name: probes, containerPort: 8791 }
            - { name: registry, containerPort: 9600 }
            - { name: registry-http, containerPort: 9603 }
            - { name: registry-meta, containerPort: 9615 }
            - { name: nacos, containerPort: 8848 }
            - { name: nacos-grpc, containerPort: 9848 }
            - { name: apollo-xxl-job, containerPort: 8080 }
            - { name: transactions, containerPort: 8091 }
            - { name: seata-http, containerPort: 7091 }
            - { name: sagas, containerPort: 8792 }
            - { name: mq-name-server, containerPort: 9876 }
            - { name: mq-broker, containerPort: 10911 }
            - { name: mq-grpc, containerPort: 8081 }
            - { name: sentinel-tokens, containerPort: 18730 }
            - { name: sentinel-http, containerPort: 8719 }
            - { name: otlp-grpc, containerPort: 4317 }
            - { name: otlp-http, containerPort: 4318 }
            - { name: zipkin, containerPort: 9411 }
            - { name: jaeger, containerPort: 16686 }
            - { name: lookout, containerPort: 7200 }
            - { name: prometheus, containerPort: 9090 }
          startupProbe:
            httpGet: { path: /startupz, port: probes }
            failureThreshold: 120
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /livez, port: probes }
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: configuration, mountPath: /etc/diwan, readOnly: true }
            - { name: token, mountPath: /token, readOnly: true }
      volumes:
        - name: configuration
          configMap: { name: diwan-settings }
        - name: token
          secret: { secretName: "diwan-token", defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests: { storage: 20Gi }
