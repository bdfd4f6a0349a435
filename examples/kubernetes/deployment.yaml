# A Deployment of three pods, each with a sidecar. The sidecars act as one coordinator, so every pod sees the same groups
# and offsets. It needs no volumes: a new pod replicates from its peers, and if all pods are lost, groups resume from the
# offsets mirrored to the upstream cluster.
#
#   kubectl create secret generic orders-sidecars --from-literal=join-token="$(openssl rand -hex 32)"
#   kubectl apply -f deployment.yaml
#   kubectl exec deploy/orders -c offset-sidecar -- /offset-sidecar status     # 3 voters, in sync, …
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 3
  selector:
    matchLabels: {app: orders}
  template:
    metadata:
      labels: {app: orders, offset-sidecar/cluster: orders}
      annotations: # remove this if --upstream-offsets has the mode off or import
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: offset-sidecar
    spec:
      topologySpreadConstraints: # keeps the pods on different nodes
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {offset-sidecar/cluster: orders}
      initContainers:
        - name: offset-sidecar
          image: offset-sidecar
          imagePullPolicy: IfNotPresent
          restartPolicy: Always # native sidecar: starts before the application and stops after it
          args:
            - run
            - --upstream=kafka:9092
            - --data-dir=/data
            - --cluster=orders
            - --join=orders-sidecars
            - --bootstrap-arbiter=upstream # elects one pod to bootstrap the cluster
            - --auto-recover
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
            - name: NODE_NAME # spreads the replicas across nodes
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: OFFSET_SIDECAR_ZONE # spreads the replicas across zones (Kubernetes 1.35 or later)
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: OFFSET_SIDECAR_REVISION # prefers new pods as voters during a rollout
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['pod-template-hash']"}}
          livenessProbe:
            httpGet: {path: /livez, port: 19090}
            timeoutSeconds: 5
          readinessProbe: # stops a rollout whose sidecars cannot join their cluster
            httpGet: {path: "/readyz?joined", port: 19090}
            periodSeconds: 1
            timeoutSeconds: 5
          lifecycle:
            postStart: # delays the application until the sidecar accepts connections, sooner than a startupProbe can
              exec: {command: [/offset-sidecar, wait, "--http=127.0.0.1:19090", --timeout=60s]}
            preStop: # steps down immediately, while the application is still committing
              exec: {command: [/offset-sidecar, handover]}
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 256Mi} # enough for 100 groups of 1,000 partitions; see docs/sizing.md
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: offset-sidecar, mountPath: /data}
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
      volumes:
        - name: offset-sidecar
          emptyDir: {}
---
# Headless Service for peer discovery. It includes pods that are not ready yet.
apiVersion: v1
kind: Service
metadata:
  name: orders-sidecars
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: orders}
  ports:
    - {name: gossip, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: peer, port: 7947}
---
# Node drains evict one pod at a time, which preserves the quorum. A budget cannot count the pods of Jobs.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders-sidecars
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {offset-sidecar/cluster: orders}
    matchExpressions: [{key: batch.kubernetes.io/job-name, operator: DoesNotExist}]
