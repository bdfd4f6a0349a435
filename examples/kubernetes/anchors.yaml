# For applications with many pods. Three anchors with volumes store the groups and offsets. The application's sidecars
# are diskless clients of the anchors, so scaling the application does not affect the quorum.
#
#   kubectl create secret generic orders-sidecars --from-literal=join-token="$(openssl rand -hex 32)"
#   kubectl apply -f anchors.yaml
#   kubectl exec orders-anchor-0 -- /offset-sidecar status     # 3 voters, in sync, 30 forwarders, …
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders-anchor
spec:
  replicas: 3
  serviceName: orders-sidecars
  podManagementPolicy: Parallel # bootstrapping needs all three pods at once
  selector:
    matchLabels: {app: orders-anchor}
  template:
    metadata:
      labels: {app: orders-anchor, sidecars: orders, offset-sidecar/cluster: orders}
    spec:
      securityContext:
        fsGroup: 65532 # makes the volume writable by the sidecar; remove on OpenShift
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: orders-anchor}
      containers:
        - name: offset-sidecar
          image: offset-sidecar
          imagePullPolicy: IfNotPresent
          args:
            - run
            - --upstream=kafka:9092
            - --data-dir=/data
            - --cluster=orders
            - --join=orders-sidecars
            - --bootstrap-expect=3 # used only when the cluster first starts
            - --role=anchor
            - --http=:19090
          ports: [{name: sidecar-metrics, containerPort: 19090}]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: OFFSET_SIDECAR_NAMESPACE # with the next variable, makes the cluster's name unique upstream
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: OFFSET_SIDECAR_KUBERNETES_CA
              valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: ca.crt, optional: true}}
            - name: OFFSET_SIDECAR_GROUP_INITIAL_REBALANCE_DELAY # first joins wait for the bootstrap anyway
              value: 250ms
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: OFFSET_SIDECAR_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: orders-sidecars, key: join-token}}
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: OFFSET_SIDECAR_ZONE # spreads the replicas across zones (Kubernetes 1.35 or later)
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
          startupProbe:
            httpGet: {path: /startup, port: 19090}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: 19090}
            timeoutSeconds: 5
          readinessProbe: # stops a rollout whose sidecars cannot join their cluster
            httpGet: {path: "/readyz?joined", port: 19090}
            periodSeconds: 1
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec: {command: [/offset-sidecar, handover]}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi} # enough for a million committed offsets
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: offset-sidecar, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: offset-sidecar
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 4Gi}
---
# The application. Its sidecars store no data.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 30
  selector:
    matchLabels: {app: orders}
  template:
    metadata:
      labels: {app: orders, sidecars: orders, offset-sidecar/cluster: orders}
    spec:
      initContainers:
        - name: offset-sidecar
          image: offset-sidecar
          imagePullPolicy: IfNotPresent
          restartPolicy: Always # native sidecar: starts before the application and stops after it
          args:
            - run
            - --upstream=kafka:9092
            - --cluster=orders
            - --join=orders-sidecars
            - --role=client
            - --http=:19090
          ports: [{name: sidecar-metrics, containerPort: 19090}]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: OFFSET_SIDECAR_NAMESPACE # with the next variable, makes the cluster's name unique upstream
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: OFFSET_SIDECAR_KUBERNETES_CA
              valueFrom: {configMapKeyRef: {name: kube-root-ca.crt, key: ca.crt, optional: true}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: OFFSET_SIDECAR_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: orders-sidecars, key: join-token}}
          lifecycle:
            postStart: # delays the application until the sidecar accepts connections, sooner than a startupProbe can
              exec: {command: [/offset-sidecar, wait, "--http=127.0.0.1:19090", --timeout=60s]}
          livenessProbe:
            httpGet: {path: /livez, port: 19090}
            timeoutSeconds: 5
          readinessProbe: # stops a rollout whose sidecars cannot join their cluster
            httpGet: {path: "/readyz?joined", port: 19090}
            periodSeconds: 1
            timeoutSeconds: 5
          resources:
            requests: {cpu: 20m, memory: 48Mi}
            limits: {memory: 128Mi}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app # replace with your application, and set bootstrap.servers=127.0.0.1:19092
          image: edenhill/kcat:1.7.1
          args: [-b, "127.0.0.1:19092", -G, orders, -E, orders]
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532 # remove on OpenShift
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
# Headless Service for discovering the anchors. It includes pods that are not ready yet.
apiVersion: v1
kind: Service
metadata:
  name: orders-sidecars
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: orders-anchor}
  ports:
    - {name: gossip, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: peer, port: 7947}
---
# Node drains evict one anchor at a time, because the quorum needs two of the three.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders-sidecars
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: orders-anchor}
