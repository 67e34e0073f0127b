# shellcheck shell=bash
# Runs the steps of a check, stops at the first failure, and ends with a table of their times.
#
# A job is a function that runs steps in sequence. Jobs run concurrently.

# These are the workspace's settings. Apply them to the other workspaces as well.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false

logs=$PWD/target/logs/$(basename "$0")
rm -rf "$logs"
mkdir -p "$logs"
touch "$logs/times"
job_pids=()

# step NAME COMMAND...: runs COMMAND, and then prints its output in one piece.
step() {
  local name=$1 start=$SECONDS status result=ok TIMEFORMAT='%0U %0S' user system
  echo "==> $name: started (log: $logs/$name.log)"
  # Inside a condition or before `||`, Bash would ignore `set -e` in a function that is a step.
  # Descriptor 9 is the lock of the cache, which a leaked process must not keep.
  set +e
  { time { (set -e && "${@:2}") &>"$logs/$name.log" 9>&-; }; } 2>"$logs/$name.cpu"
  status=$?
  set -e
  [ $status = 0 ] || result=FAILED
  read -r user system < <(tail -n 1 "$logs/$name.cpu")
  echo "==> $name: $result" | flock "$logs" cat "$logs/$name.log" -
  echo "$name $start $((SECONDS - start)) $((user + system)) $result" >>"$logs/times"
  return $status
}

# job COMMAND...: starts a job in its own process group, so that it can be killed.
job() {
  set -m
  "$@" </dev/null &
  job_pids+=($!)
  set +m
}

# low_priority COMMAND...: lowers the job's priority, so that it does not delay real clusters.
low_priority() {
  renice -n 19 -p $BASHPID >/dev/null
  "$@"
}

# after STEP: waits until a step of another job has passed.
after() {
  grep -q "step $1 " ".ci/$(basename "$0")" || { echo "unknown step: $1" >&2 && return 1; }
  until grep -q "^$1 .* ok$" "$logs/times"; do sleep 1; done
}

# Waits for all jobs, and fails as soon as one of them fails.
wait_for_jobs() {
  local index
  while [ ${#job_pids[@]} -gt 0 ]; do
    sleep 0.2
    for index in "${!job_pids[@]}"; do
      if kill -0 "${job_pids[index]}" 2>/dev/null; then continue; fi
      wait "${job_pids[index]}"
      unset 'job_pids[index]'
    done
  done
}

descendants() {
  local pid
  for pid in $(pgrep -P "$1"); do echo "$pid" && descendants "$pid"; done
}

finish() {
  local log name
  # Some descendants, such as `timeout`, have left the process group of their job.
  # shellcheck disable=SC2046
  kill -- "${job_pids[@]/#/-}" $(descendants $$) 2>/dev/null || true
  for log in "$logs"/*.log; do
    name=$(basename "$log" .log)
    grep -q "^$name " "$logs/times" || { tail -n 5 "$log" && echo "==> $name: interrupted"; }
  done
  sort -s -n -k 2,2 "$logs/times" | awk -v total=$SECONDS '
    function clock(seconds) { return sprintf("%d:%02d", seconds / 60, seconds % 60) }
    function row(a, b, c, d, e) { printf "%-24s %7s %7s %7s  %s\n", a, b, c, d, e }
    BEGIN { print ""; row("step", "start", "time", "CPU", "result") }
    { row($1, clock($2), clock($3), clock($4), $5); cpu += $4 }
    END { row("total", "", clock(total), clock(cpu), "") }'
}
trap finish EXIT
