# shellcheck shell=bash
# Shell interface to cluster.py. Sourcing this file creates an empty cluster in the directory $dir.

export ETCDCTL_API=3
# The members' URLs, and the process IDs of other background processes, by name.
# shellcheck disable=SC2034 # Only the scripts that source this file read peer_url.
declare -A client_url peer_url processes

# cluster REQUEST...: sends a request to the launcher, and prints the response.
cluster() {
  local IFS=$'\t' response
  echo "$*" >&"$requests"
  read -r response <&"$responses" || fail "the launcher failed: $*"
  [ -z "$response" ] || echo "$response"
}

open_cluster() {
  coproc { exec "$(dirname "${BASH_SOURCE[0]}")/cluster.py"; }
  launcher=$!
  # Duplicate the descriptors, because bash closes the original ones in subshells.
  exec {responses}<&"${COPROC[0]}" {requests}>&"${COPROC[1]}"
  dir=$(cluster dir)
}

close_cluster() {
  kill_processes
  kill "$launcher" && wait "$launcher"
}

# add_member NAME [CLIENT_SCHEME [PEER_SCHEME]]
add_member() { read -r "client_url[$1]" "peer_url[$1]" < <(cluster add "$@"); }

# start_cluster ours|etcd|witness: starts the members `one`, `two` and `three`, and sets $urls and
# ETCDCTL_ENDPOINTS. `witness` is Little Raft with `three` as a witness.
start_cluster() {
  local name command
  [[ $1 =~ ^(ours|etcd|witness)$ ]] || fail "unknown kind of cluster: $1; expected ours, etcd or witness"
  [ -v 'client_url[one]' ] || for name in one two three; do add_member $name; done
  if [ "$1" = etcd ]; then command=("$(.ci/install-etcd)"); else command=("$LITTLE_RAFT" serve); fi
  [ "$1" != witness ] || command+=(--initial-witnesses three)
  for name in one two; do cluster start $name "${command[@]}"; done
  urls=${client_url[one]},${client_url[two]}
  if [ "$1" = witness ]; then command+=(--witness); else urls+=,${client_url[three]}; fi
  cluster start three "${command[@]}"
  export ETCDCTL_ENDPOINTS=${urls//http:\/\//}
}

# Builds an optimized binary, unless LITTLE_RAFT is set.
use_release_binary() {
  [ -n "${LITTLE_RAFT:-}" ] || env -C server cargo build -q --release
  LITTLE_RAFT=${LITTLE_RAFT:-server/target/release/little-raft}
}

# Sets $leader to the leader's name. Fails if there is no leader.
find_leader() { leader=$(cluster leader) && [ -n "$leader" ]; }

# Kills the leader and restarts it immediately.
kill_leader() { find_leader && cluster kill "$leader" && cluster start "$leader"; }

# kill_leaders_until_exit PID: kills the leader every ten seconds until PID exits, except while
# there is no leader. $dir/killed lists the killed members.
kill_leaders_until_exit() {
  while ! timeout 10 tail --pid "$1" -f /dev/null; do
    if kill_leader; then echo "$leader" >>"$dir/killed"; fi
  done
}

# start_process NAME COMMAND...: runs COMMAND in the background, with its output in $dir/NAME.log.
start_process() {
  "${@:2}" &>>"$dir/$1.log" &
  processes[$1]=$!
}

kill_processes() {
  local pid
  for pid in "${processes[@]}"; do kill -9 "$pid" && wait "$pid" || true; done 2>/dev/null
  processes=()
}

# retry SECONDS COMMAND...: runs COMMAND until it succeeds.
retry() {
  local deadline=$((SECONDS + $1))
  until "${@:2}" &>>"$dir/retries.log"; do
    [ $SECONDS -lt $deadline ] || fail "still failing after $1 s: ${*:2}"
    sleep 0.2
  done
}

fail() {
  echo "$1" >&2
  exit 1
}

open_cluster
trap '[ $? = 0 ] || tail -n 20 "$dir"/*.log | cut -c 1-300 >&2 || true; close_cluster' EXIT
