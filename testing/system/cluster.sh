# Starts a three-member cluster for tests that kill members. Sourced by scripts in .ci. $kind is
# "ours" (Little Raft), "etcd", or "witness" (Little Raft with one witness).

ours=${LITTLE_RAFT:-target/release/little-raft}
[ -n "${LITTLE_RAFT:-}" ] || cargo build -q --release
etcd=$(.ci/install-etcd)

dir=$(mktemp -d)
declare -A members servers peers
# Kills processes and suppresses bash's job messages.
end() { { kill -9 "$@"; wait "$@"; } 2>/dev/null || true; }
trap 'end "${members[@]}" "${servers[@]}"; rm -rf "$dir"' EXIT
fail() {
  echo "$1" >&2
  tail -n 20 "$dir"/*.log | cut -c 1-300 >&2
  exit 1
}

cluster=
ports=($(testing/system/free-port 8))
for n in 0 1 2; do
  endpoint=127.0.0.1:${ports[n]}
  peers[$endpoint]=http://127.0.0.1:${ports[n + 3]}
  cluster+=,$endpoint=${peers[$endpoint]}
done
witness=
[ "$kind" != witness ] || witness=$endpoint
export ETCDCTL_API=3 ETCDCTL_ENDPOINTS=$(printf '%s\n' "${!peers[@]}" | grep -vxF "$witness" | paste -sd,)
urls=http://${ETCDCTL_ENDPOINTS//,/,http://}

start_member() {
  local program=("$etcd")
  [ "$kind" = etcd ] || program=("$ours" serve)
  [ -z "$witness" ] || program+=(--initial-witnesses "$witness")
  [ "$1" != "$witness" ] || program+=(--witness)
  "${program[@]}" --name "$1" --data-dir "$dir/$1" --initial-cluster "${cluster#,}" \
    --listen-client-urls "http://$1" --advertise-client-urls "http://$1" \
    --listen-peer-urls "${peers[$1]}" --initial-advertise-peer-urls "${peers[$1]}" &>>"$dir/$1.log" &
  members[$1]=$!
}
for endpoint in "${!peers[@]}"; do start_member "$endpoint"; done

# Kills the leader and restarts it immediately. Fails if there is no leader.
kill_leader() {
  local leader
  leader=$(etcdctl endpoint status 2>/dev/null | awk -F', ' '$5 == "true" { print $1 }') || true
  [ -n "$leader" ] || return 1
  end "${members[$leader]}"
  start_member "$leader"
}

# kill_leaders_until_end PID: kills the leader every ten seconds until PID exits.
kill_leaders_until_end() {
  while ! timeout 10 tail --pid "$1" -f /dev/null; do kill_leader || true; done
}

# kill_in_turn_until_end PID COMMAND...: kills the next member every ten seconds until PID exits.
# The member stays down for five seconds, during which COMMAND must succeed. $dir/killed lists the
# killed members.
kill_in_turn_until_end() {
  local all=("${!peers[@]}") turn=0 victim pause
  while ! timeout 5 tail --pid "$1" -f /dev/null; do
    victim=${all[turn++ % 3]}
    kill -0 "${members[$victim]}" || fail "$victim exited unexpectedly"
    end "${members[$victim]}"
    sleep 5 &
    pause=$!
    until_works 15 "${@:2}"
    echo "$victim" >>"$dir/killed"
    wait "$pause"
    start_member "$victim"
  done
}

each_was_killed() { [ -f "$dir/killed" ] && [ "$(sort -u "$dir/killed" | wc -l)" = 3 ]; }

start_server() {
  "$@" &>>"$dir/${1##*/}.log" &
  servers[${1##*/}]=$!
}

# until_works SECONDS COMMAND...: retries COMMAND, which may fail while there is no leader.
until_works() {
  local end=$((SECONDS + $1))
  until "${@:2}" &>>"$dir/tries.log"; do
    [ $SECONDS -lt $end ] || fail "still failing after $1 s: ${*:2}"
    sleep 0.2
  done
}
