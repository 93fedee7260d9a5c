# shellcheck shell=bash
# Runs the steps of scripts/test and .ci/run, in the foreground or as background jobs, and reports their durations and totals.
# A job's output is printed when the job is awaited. Jobs that are still running when the script exits are ended.

steps_lib=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
job_dir=$(mktemp -d)
: >"$job_dir/counts"
: >"$job_dir/remarks"
# With this status, a step reports that this machine cannot run it. The run is then incomplete.
CANNOT_RUN=77

step() {
  local begun=$SECONDS
  printf '\n== %s\n' "$*"
  "$@"
  printf '== %d s: %s\n' $((SECONDS - begun)) "$*"
}

elapsed() { printf '%d min %d s' $((SECONDS / 60)) $((SECONDS % 60)); }

# Runs a command, and adds the tests in its output to the totals. A failure is recorded, and the script continues.
# If the caller sets $result_dir, the output and the result go there instead.
counted() {
  local log status results=${result_dir:-$job_dir}
  log=$(mktemp "$results/output.XXXXXX")

  # A function in a condition would ignore the failures of its own commands.
  set +e
  (set -e; "$@") 2>&1 | tee "$log"
  status=${PIPESTATUS[0]}
  set -e

  LC_ALL=C awk -v status=$((status == CANNOT_RUN ? 0 : status)) -f "$steps_lib/totals.awk" "$log" >>"$results/counts"
  grep -a -E '^SKIPPED |^test .* FAILED$|: SURVIVED |^failed, run again: ' "$log" >>"$results/remarks" || true
  [ "$status" -ne 0 ] || return 0

  # Thousands of lines may follow, so the summary repeats why the first tests failed.
  grep -a -m 3 -A 2 '^thread .* panicked at ' "$log" | cut -c 1-300 >>"$results/remarks" || true
  if [ "$status" -eq "$CANNOT_RUN" ]; then echo "NOT RUN step: $*"; else echo "FAILED step: $*"; fi >>"$results/remarks"
  echo "$status" >>"$results/statuses"
}

# Bash also runs the exit trap in a child that a signal ends just after its fork.
is_forked_child() { [[ $BASHPID != "$$" ]]; }

# Prints the totals from an exit trap, and exits with the status of the first failure. $1 is the script's own status.
end_with_totals() {
  local status=${1:-$?} verdict=PASSED failure
  ! is_forked_child || return 0

  [[ -z ${is_incomplete:-} && ! -e $job_dir/statuses ]] || verdict=INCOMPLETE
  if failure=$(grep -s -m 1 -vx "$CANNOT_RUN" "$job_dir/statuses"); then status=$failure verdict=FAILED; fi
  [ -n "${has_finished:-}" ] || verdict='STOPPED EARLY'
  [ "$verdict" = PASSED ] || [ "$status" -ne 0 ] || status=1

  echo
  cat "$job_dir/remarks"
  awk -v start="$verdict after $(elapsed)" '{ passed += $1; failed += $2; skipped += $3 }
    END { printf "%s: %d passed, %d failed, %d skipped\n", start, passed, failed, skipped }' "$job_dir/counts"

  end_jobs
  exit "$status"
}

end_jobs() {
  ! is_forked_child || return 0

  local file
  for file in "$job_dir"/*.pid; do
    [ ! -e "$file" ] || kill -- "-$(cat "$file")" 2>/dev/null || true
  done
  rm -rf "$job_dir"
}
trap end_jobs EXIT

# Starts the function with the given name in its own process group, so that end_jobs reaches its children.
start_job() {
  set -m
  step "$1" >"$job_dir/$1.log" 2>&1 </dev/null &
  echo $! >"$job_dir/$1.pid"
  set +m
}

# Waits for the job, prints its output and returns its exit status.
await_job() {
  local status=0
  wait "$(cat "$job_dir/$1.pid")" || status=$?
  rm "$job_dir/$1.pid"
  cat "$job_dir/$1.log"
  return "$status"
}
