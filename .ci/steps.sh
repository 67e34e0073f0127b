# shellcheck shell=bash
# Runs the steps of a check one after another, and ends with a table of their times. The script that
# sources this file fails if any step has failed.

# These are the workspace's settings. Apply them to the other workspaces as well.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false

logs=$PWD/target/logs/$(basename "$0")
rm -rf "$logs"
mkdir -p "$logs"
touch "$logs/times"
has_failed=false
# The log of the step that is running.
log=

# step NAME COMMAND...: runs COMMAND, and then prints its output. The script continues if it fails.
step() {
  local name=$1 TIMEFORMAT='%R %U %S' status
  log=$logs/$name.log
  echo "==> $name (log: $log)"
  # Inside a condition or before `||`, Bash would ignore `set -e` in a function that is a step.
  # Descriptor 9 is the lock of the cache, which a leaked process must not keep.
  set +e
  { time { (set -e && "${@:2}") </dev/null &>"$log" 9>&-; }; } 2>"$logs/time"
  status=$?
  set -e
  step_result=ok
  [ $status = 0 ] || { step_result=FAILED && has_failed=true; }
  cat "$log"
  log=
  echo "==> $name: $step_result"
  echo "$name $(tail -n 1 "$logs/time") $step_result" >>"$logs/times"
}

# prerequisite NAME COMMAND...: like `step`, but the script stops if it fails.
prerequisite() {
  step "$@"
  [ "$step_result" = ok ] || exit 1
}

# Stops the script if any step has failed.
stop_if_failed() {
  if $has_failed; then exit 1; fi
}

# Makes a test fail if it lacks a prerequisite, unless this user lacks the necessary privileges.
forbid_skipped_tests() {
  if server/system/has-privileges; then export LITTLE_RAFT_SKIP_NOTHING=1; fi
}

print_times() {
  awk -v total=$SECONDS -v budget="${cpu_budget_minutes:-}" '
    function clock(seconds) { return sprintf("%d:%02d", seconds / 60, seconds % 60) }
    function row(a, b, c, d) { printf "%-24s %7s %7s  %s\n", a, b, c, d }
    BEGIN { print ""; row("step", "time", "CPU", "result") }
    { row($1, clock($2), clock($3 + $4), $5); cpu += $3 + $4 }
    END {
      row("total", clock(total), clock(cpu), "")
      if (budget) printf "\n%.1f CPU-minutes (budget: %d)\n", cpu / 60, budget
    }' "$logs/times"
}

finish() {
  [ -z "$log" ] || { tail -n 50 "$log" && echo "==> interrupted"; }
  print_times
  stop_if_failed
}
trap finish EXIT
