# Restores one member of kubernetes.yaml from a backup into a new volume. The commands in
# server/docs/install.md replace the placeholders for the member and its node.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-MEMBER
  labels: {app: little-raft}
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: restore-MEMBER
  labels: {app: little-raft-restore}
spec:
  backoffLimit: 0
  template:
    spec:
      # A volume may be bound to the node or the zone of its first pod, so the jobs must be spread.
      nodeSelector: {kubernetes.io/hostname: NODE}
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: restore
          image: little-raft:0.5.0
          env:
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PEERS
              value: little-raft-peers.$(NAMESPACE).svc
          args:
            - snapshot
            - restore
            - /backup/little-raft.backup
            - --name=MEMBER
            - --data-dir=/data/little-raft
            - --initial-advertise-peer-urls=http://MEMBER.$(PEERS):2380
            - --initial-cluster=little-raft-0=http://little-raft-0.$(PEERS):2380,little-raft-1=http://little-raft-1.$(PEERS):2380,little-raft-2=http://little-raft-2.$(PEERS):2380
            - --initial-cluster-token=$(PEERS)
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: backup, mountPath: /backup, readOnly: true}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-MEMBER}
        - name: backup
          persistentVolumeClaim: {claimName: little-raft-backup, readOnly: true}
