# shellcheck shell=bash disable=SC2034
# The differences between the packages of the server and the apps. Sourced by `build`.

# describe PROGRAM: sets the variables for the binary of that name.
describe() {
  case $1 in
  little-raft) describe_server ;;
  little-raft-sql) describe_app sql 8080 "replicated SQLite for libSQL clients" ;;
  little-raft-jobs) describe_app jobs 11300 "replicated work queue for beanstalkd clients" ;;
  little-raft-logs) describe_app logs 3100 "replicated log store for Loki, OpenTelemetry and syslog clients" ;;
  *) echo "unknown program $1; expected little-raft or little-raft-{sql,jobs,logs}" >&2 && return 1 ;;
  esac
}

describe_server() {
  kind=server name=little-raft crate=apps/server port=2379
  summary="etcd-compatible key-value store for configuration and service discovery"
  image_flags=(
    --port 2380
    --env LITTLE_RAFT_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
    --env LITTLE_RAFT_LISTEN_PEER_URLS=http://0.0.0.0:2380
    --env LITTLE_RAFT_INITIAL_ADVERTISE_PEER_URLS=http://localhost:2380
  )
}

# describe_app APP CLIENT_PORT SUMMARY
describe_app() {
  kind=app name=little-raft-$1 crate=apps/$1 port=$2 summary=$3
  image_flags=(--env "LITTLE_RAFT_LISTEN=0.0.0.0:$port")
}
