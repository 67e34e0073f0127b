# A three-member Little Raft cluster with one volume per member. See server/docs/install.md.
apiVersion: v1
kind: Service
metadata:
  name: little-raft
  labels: {app: little-raft}
spec:
  # The client endpoint: http://little-raft:2379
  selector: {app: little-raft}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: little-raft-peers
  labels: {app: little-raft}
spec:
  # A headless service gives each member a DNS name, which must resolve before the member is ready.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: little-raft}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: little-raft
  labels: {app: little-raft}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: little-raft}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: little-raft
  labels: {app: little-raft}
spec:
  serviceName: little-raft-peers
  replicas: 3
  # Start all pods at once, because a new cluster needs all initial members, and no member becomes
  # ready without a quorum.
  # Before Kubernetes 1.37, enable the feature gate MaxUnavailableStatefulSet. Otherwise, a rollout
  # deletes the highest pod even while another one is down (kubernetes/kubernetes#96218).
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app: little-raft}
  template:
    metadata:
      labels: {app: little-raft}
    spec:
      automountServiceAccountToken: false
      # Kubernetes injects environment variables for each service. Disable them, because the server
      # would treat them as misspelled settings.
      enableServiceLinks: false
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
            matchLabels: {app: little-raft}
      containers:
        - name: little-raft
          image: little-raft:0.5.0
          env:
            - name: POD
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: PEERS
              value: little-raft-peers.$(NAMESPACE).svc
          args:
            - serve
            - --name=$(POD)
            - --data-dir=/data/little-raft
            - --listen-client-urls=http://0.0.0.0:2379
            - --advertise-client-urls=http://$(POD).$(PEERS):2379
            - --listen-peer-urls=http://0.0.0.0:2380
            - --initial-advertise-peer-urls=http://$(POD).$(PEERS):2380
            # The last entry is for pods that are added later, and is redundant in the first three.
            # Do not change this list when you scale the cluster.
            - --initial-cluster=little-raft-0=http://little-raft-0.$(PEERS):2380,little-raft-1=http://little-raft-1.$(PEERS):2380,little-raft-2=http://little-raft-2.$(PEERS):2380,$(POD)=http://$(POD).$(PEERS):2380
            - --initial-cluster-token=$(PEERS)
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
          # /livez also responds during startup, so the probe passes while the member loads its data
          # or waits for its peers.
          livenessProbe:
            httpGet: {path: /livez, port: client}
            timeoutSeconds: 5
            periodSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: client}
            timeoutSeconds: 5
            periodSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
