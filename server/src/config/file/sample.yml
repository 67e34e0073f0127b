# Each key of etcd's sample file, for the member in Zürich.
data-dir: /var/lib/store
name: 'zurich'
wal-dir:

# Addresses
listen-client-urls: http://localhost:12379
advertise-client-urls: http://localhost:12379
listen-peer-urls: http://localhost:12380
initial-advertise-peer-urls: http://localhost:12380
cors:

# Bootstrap
initial-cluster:
initial-cluster-state: 'new'
initial-cluster-token: 'production'
force-new-cluster: false
strict-reconfig-check: false
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:

# Tuning
heartbeat-interval: 80
election-timeout: 900
snapshot-count: 5000
quota-backend-bytes: 0
max-snapshots: 3
max-wals: 3
auto-compaction-mode: periodic
auto-compaction-retention: "2"

# The former proxy
proxy: 'off'
proxy-dial-timeout: 500
proxy-failure-wait: 500
proxy-read-timeout: 0
proxy-refresh-interval: 500
proxy-write-timeout: 500

# Diagnostics
enable-pprof: true
log-level: warn
log-outputs: [stderr]
logger: zap

# TLS
client-transport-security:
  auto-tls: false
  cert-file: client.pem
  client-cert-auth: true
  key-file: client.key
  trusted-ca-file: ca.pem
peer-transport-security:
  auto-tls: false
  cert-file:
  client-cert-auth: false
  key-file:
  trusted-ca-file:
self-signed-cert-validity: 1
cipher-suites: [
  TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
  TLS_AES_256_GCM_SHA384
]
tls-max-version: 'TLS1.3'
tls-min-version: 'TLS1.2'
