# Shows what the volume of the pod orders-0 of statefulset.yaml has, while that pod does not run. When that is needed, and how to
# go on: docs/guides/backup-and-recovery.md#on-kubernetes.
apiVersion: v1
kind: Pod
metadata:
  name: recover-orders-0
spec:
  restartPolicy: Never
  securityContext:
    fsGroup: 65532
  containers:
    - name: recover
      image: offset-sidecar
      imagePullPolicy: IfNotPresent
      args: [recover, --data-dir=/data]
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        readOnlyRootFilesystem: true
        allowPrivilegeEscalation: false
        capabilities: {drop: [ALL]}
        seccompProfile: {type: RuntimeDefault}
      volumeMounts:
        - {name: data, mountPath: /data}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: offset-sidecar-orders-0}
