# Three replicas of the tutorial's service (library/littleraft/guide/service.md), for Kubernetes 1.31
# or later. Set the image, and store the secret and the token before you apply this file:
#
#     kubectl create secret generic registry --from-file=cluster-secret --from-file=admin-token
#
# The registry's own HTTP API, at port 8000, has no authentication.
apiVersion: v1
kind: Service
metadata:
  name: registry
spec:
  selector: {app: registry}
  ports:
    - {name: http, port: 80, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: registry-peers
spec:
  # A headless service gives each pod a DNS name, which must resolve before the pod is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: registry}
  ports:
    - {name: raft, port: 7000}
    - {name: admin, port: 9000}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: registry
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: registry}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: registry
spec:
  serviceName: registry-peers
  replicas: 3
  # A pod's ordinal is its replica ID, which must be nonzero.
  ordinals: {start: 1}
  # A new cluster needs all initial members, and no pod becomes ready without a quorum.
  # Before Kubernetes 1.37, enable the feature gate MaxUnavailableStatefulSet. Otherwise, a rollout
  # deletes the highest pod even while another one is down (kubernetes/kubernetes#96218).
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: registry}
  template:
    metadata:
      labels: {app: registry}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: registry}
      containers:
        - name: registry
          image: registry.example.com/registry:0.1.0
          # Before you raise `replicas`, append "$(MEMBERS)", so that new pods join the cluster.
          args: ["$(ID)"]
          env:
            - name: ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PEERS
              value: registry-peers.$(NAMESPACE).svc:7000
            - name: MEMBERS
              value: registry-1.$(PEERS),registry-2.$(PEERS),registry-3.$(PEERS)
            - name: RAFT_ADDRESS
              value: registry-$(ID).$(PEERS)
            # In an IPv6 cluster, use [::] instead of 0.0.0.0.
            - {name: RAFT_LISTEN, value: "0.0.0.0:7000"}
            - {name: HTTP_LISTEN, value: "0.0.0.0:8000"}
            - {name: ADMIN_LISTEN, value: "0.0.0.0:9000"}
            # The directory is below the mount point, so that its member file is on the volume too.
            - {name: DATA_DIR, value: /data/registry}
            - {name: SECRET_FILE, value: /secrets/cluster-secret}
            - {name: TOKEN_FILE, value: /secrets/admin-token}
          ports:
            - {name: raft, containerPort: 7000}
            - {name: http, containerPort: 8000}
            - {name: admin, containerPort: 9000}
          # /health also passes while the replica joins or repairs, which a restart would only delay.
          livenessProbe:
            httpGet: {path: /health, port: admin}
            timeoutSeconds: 5
            periodSeconds: 10
            failureThreshold: 6
          # /ready waits up to two seconds for a failover, and the default timeout is one second.
          readinessProbe:
            httpGet: {path: /ready, port: admin}
            timeoutSeconds: 5
            periodSeconds: 5
          # Delays SIGTERM until the Service has stopped sending new connections to this pod.
          lifecycle:
            preStop:
              sleep: {seconds: 5}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        - name: secrets
          secret: {secretName: registry}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 1Gi}
