# A StatefulSet of three pods, each with a sidecar beside its application, and a volume that keeps the sidecar's offsets.
# Take it where the offsets must not depend on Kafka's copy, as with --upstream-offsets=off. Else deployment.yaml is simpler.
#
#   kubectl create secret generic orders-sidecars --from-literal=join-token="$(openssl rand -hex 32)"
#   kubectl apply -f statefulset.yaml
#   kubectl exec orders-0 -c offset-sidecar -- /offset-sidecar status     # 3 voters, in sync, active is …
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: orders
spec:
  replicas: 3
  serviceName: orders-sidecars
  podManagementPolicy: Parallel # the first waits for the others, to begin with them
  selector:
    matchLabels: {app: orders}
  template:
    metadata:
      labels: {app: orders}
    spec:
      securityContext:
        fsGroup: 65532 # the sidecar's user may write to the volume
      topologySpreadConstraints: # else all three may be on one node
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: orders}
      initContainers:
        - name: offset-sidecar
          image: offset-sidecar
          imagePullPolicy: IfNotPresent
          restartPolicy: Always # this makes it a sidecar: it starts before the application, and stops after it
          args:
            - run
            - --upstream=kafka:9092
            - --data-dir=/data
            - --cluster=orders
            - --join=orders-sidecars
            - --bootstrap-expect=3 # they begin together, once
            - --http=:19090
          ports: [{name: sidecar-metrics, containerPort: 19090}]
          env:
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: OFFSET_SIDECAR_JOIN_TOKEN
              valueFrom: {secretKeyRef: {name: orders-sidecars, key: join-token}}
            - name: NODE_NAME # offsets are kept on three nodes, if there are as many
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: OFFSET_SIDECAR_ZONE # the same for zones; pods know theirs from Kubernetes 1.35 on
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: OFFSET_SIDECAR_REVISION # in a rollout new pods take over first
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['controller-revision-hash']"}}
          startupProbe: # the application starts when clients are served
            httpGet: {path: /startup, port: 19090}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: 19090}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: 19090}
          lifecycle:
            preStop: # at once, while the application still commits: others take over
              exec: {command: [/offset-sidecar, handover]}
          resources:
            requests: {cpu: 20m, memory: 64Mi}
            limits: {memory: 256Mi} # 100 groups with 1,000 partitions each; see docs/performance.md
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: offset-sidecar, mountPath: /data}
      containers:
        - name: app # yours: all it has to know is bootstrap.servers=127.0.0.1:19092
          image: edenhill/kcat:1.7.1
          args: [-b, "127.0.0.1:19092", -G, orders, -E, orders]
  volumeClaimTemplates:
    - metadata:
        name: offset-sidecar
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
---
# By this name the sidecars find each other, also before they are ready.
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
# Nodes are emptied one pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders-sidecars
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: orders}
---
# Only sidecars reach sidecars. Add the ports that your application serves: this closes all that are not named.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orders-sidecars
spec:
  podSelector:
    matchLabels: {app: orders}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app: orders}
      ports:
        - {port: 7946}
        - {port: 7946, protocol: UDP}
        - {port: 7947}
    - ports:
        - {port: 19090} # metrics and health
