# shellcheck shell=bash
# Runs the steps of scripts/test and .ci/run, in the foreground or as background jobs, and reports their durations.
# A job's output is printed when the job is awaited. Jobs that are still running when the script exits are ended.

step() {
  local begun=$SECONDS
  printf '\n== %s\n' "$*"
  "$@"
  printf '== %d s: %s\n' $((SECONDS - begun)) "$*"
}

job_dir=$(mktemp -d)
end_jobs() {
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
