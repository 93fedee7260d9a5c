# shellcheck shell=bash disable=SC2034,SC2154
# Lists and runs the suites of suites.sh for scripts/test, which parses the options. tests/runner tests this file.
#
# Invariants:
# - Every planned step is either in the totals, once, or named as not run. A run passes only if all of them passed.
# - A full run saves a step's result when the step ends, and uses it only for the same sources and seeds.

saved_run=$target/full-run
# The table of suites, with one line "SUITE FIELD VALUE" for each value, because Bash 3.2 has no associative arrays.
table=''

refuse() { echo "scripts/test: $1" >&2; exit 2; }

# Defines a suite. Arguments: NAME GROUP MINUTES NEEDS PURPOSE STEP...
suite() {
  local name=$1 key line
  shift

  for key in group minutes needs purpose; do
    table+="$name $key $1"$'\n'
    shift
  done
  for line; do table+="$name step $line"$'\n'; done
}

# Prints the values of field $2 of suite $1.
field() { awk -v prefix="$1 $2 " 'index($0, prefix) == 1 { print substr($0, length(prefix) + 1) }' <<<"$table"; }
suites_of() { awk -v group="$1" '$2 == "group" && $3 == group { print $1 }' <<<"$table"; }

list_group() {
  local name format='  %-16s %7s  %-30s %s\n'
  printf "%s:\n$format" "$2" SUITE MINUTES NEEDS PURPOSE

  for name in $(suites_of "$1"); do
    # shellcheck disable=SC2059 # the format is a constant
    printf "$format" "$name" "$(field "$name" minutes)" "$(field "$name" needs)" "$(field "$name" purpose)"
  done
  echo
}

list_suites() {
  list_group daily 'For daily work'
  list_group full 'Run by --full'
  list_group extra 'Run only by name'

  echo 'Durations are for two cores, after the shared test build. Those with ~ are estimates, not measurements.'
  echo 'All suites need Rust and a C compiler. A need in parentheses is only for some tests, or to install missing tools.'
}

has_python() { python3 -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null; }

# Prints the needs of suite $1 that this machine does not meet.
unmet_needs() {
  local need
  for need in $(field "$1" needs); do
    case $need in
      \(*) ;;
      Linux) [ "$(uname)" = Linux ] ;;
      Python) has_python ;;
      root) [ "$(id -u)" = 0 ] ;;
      *) command -v "$need" >/dev/null 2>&1 ;;
    esac || printf ' %s' "$need"
  done
}

# Identifies the commit and the content of the work tree, except for the files in which proptest records failures.
source_identity() {
  if [ -e .git ]; then
    git rev-parse HEAD
    git diff --binary --no-ext-diff HEAD -- . ':!*proptest-regressions*' | cksum
    git ls-files -z --others --exclude-standard -- . ':!*proptest-regressions*' | xargs -0 cksum /dev/null
  else
    find . \( -name target -o -name '*proptest-regressions' \) -prune -o -type f -exec cksum {} + | sort | cksum
  fi
}

# Starts a full run or resumes the last one, and sets $first_seed.
open_full_run() {
  local name sources
  for name in $selected; do
    [ "$(field "$name" group)" = full ] || refuse "the suite '$name' is not part of --full; see scripts/test --list"
  done
  sources=$(source_identity)

  if [ -z "$resumes" ]; then
    rm -rf "$saved_run"
    mkdir -p "$saved_run"
    # Consecutive runs never share a seed, because each seed takes more than a second to run.
    echo "${first_seed:-$(date +%s)}" >"$saved_run/seed"
    echo "$sources" >"$saved_run/sources"
  fi

  [ -e "$saved_run/sources" ] || refuse "there is no run to resume; start one with scripts/test --full"
  [ "$sources" = "$(cat "$saved_run/sources")" ] || refuse "the sources have changed; start a new run with scripts/test --full"
  first_seed=$(cat "$saved_run/seed")
}

# Prints the lines of the planner in scripts/lib/changed, or else a plan that leaves out nothing of the quick suite.
changes_plan() {
  local obstacle status=0

  if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 14))' 2>/dev/null; then
    obstacle='selecting tests needs Python 3.14 or later'
  elif [ ! -e .git ] || ! command -v git >/dev/null 2>&1; then
    obstacle='selecting tests needs a git checkout'
  else
    PYTHONPATH=scripts/lib python3 -B -m changed "$base" >"$job_dir/plan" || status=$?
    [ "$status" -ne 2 ] || exit 2
    [ "$status" -ne 0 ] || { cat "$job_dir/plan"; return; }
    obstacle='the selection has failed'
  fi

  echo "base The whole quick suite runs, because $obstacle."
  echo 'suite quick'
  echo 'remark LEFT OUT the other process tests and the long suites: scripts/test more-processes, scripts/test --full'
}

# Gives the suite `changed` its steps, and adds what they leave out to the summary.
plan_changes() {
  local lines kind text
  lines=$(changes_plan)
  echo 'LEFT OUT rustfmt, Clippy, Ruff and mypy, which .ci/run adds to the tests' >>"$job_dir/remarks"

  while read -r kind text; do
    case $kind in
      base) echo "$text" ;;
      step) table+="changed step $text"$'\n' ;;
      suite) table+=$(field "$text" step | sed 's/^/changed step /')$'\n' ;;
      remark) echo "$text" >>"$job_dir/remarks" ;;
    esac
  done <<<"$lines"
}

# Prints the steps of the suites in $planned, and the remarks on them.
print_plan() {
  local name
  for name in $planned; do field "$name" step | sed "s/^uncounted //; s/^/  $name: /"; done
  cat "$job_dir/remarks"
}

# Adds the result that a full run has saved in directory $1 to the totals.
add_result() {
  local file
  for file in counts remarks statuses; do
    [ ! -e "$1/$file" ] || cat "$1/$file" >>"$job_dir/$file"
  done
}

# Runs a command as `counted` does, and saves its result and output in directory $1.
count_and_save() {
  local begun=$SECONDS result_dir=$1
  rm -rf "$1"
  mkdir "$1"

  counted "${@:2}"
  # This file marks the result as complete.
  echo $((SECONDS - begun)) >"$1/seconds"
  add_result "$1"
}

# Accounts for a step that does not run now, with its saved result if there is one. Arguments: NUMBER REASON.
omit_step() {
  local result=$saved_run/$1

  if [ -n "$is_full" ] && [ -e "$result/seconds" ]; then
    add_result "$result"
    SECONDS=$((SECONDS + $(cat "$result/seconds")))
  else
    # A reason that applies to a whole suite is given once.
    local remark="NOT RUN ${plan[$1]%%:*} ($2)"
    [ "$2" != 'stopped early' ] || remark="NOT RUN ${plan[$1]} ($2)"
    grep -qxF "$remark" "$job_dir/remarks" || echo "$remark" >>"$job_dir/remarks"
    is_incomplete=1
  fi
}

# Runs the step with number $1, or omits it.
# shellcheck disable=SC2086 # a step is a command whose words have no spaces
run_planned_step() {
  local name=${plan[$1]%%:*} line=${plan[$1]#*: } result=$saved_run/$1 reason='' unmet
  unmet=$(unmet_needs "$name")

  if [[ -n $is_full && -e $result/seconds && ! -e $result/statuses ]]; then
    reason='passed earlier'
  elif [[ -n $selected && "$selected " != *" $name "* ]]; then
    reason='not selected'
  elif [ -n "$unmet" ]; then
    reason="needs$unmet"
  fi
  printf '\n== Step %d of %d, after %s: %s%s\n' "$1" ${#plan[@]} "$(elapsed)" "${plan[$1]/uncounted /}" "${reason:+ ($reason)}"

  if [ -n "$reason" ]; then
    omit_step "$1" "$reason"
  elif [ -n "$is_full" ]; then
    count_and_save "$result" $line
  elif [[ $line == 'uncounted '* ]]; then
    ${line#uncounted }
  else
    counted $line
  fi
}

seed_advice() { echo "Seeds start at $first_seed. To repeat them: scripts/test${selected:-${is_full:+ SUITE}}${base:+ --base $base} --first-seed $first_seed"; }

# The exit trap of run_suites.
end_suites() {
  local status=$?
  ! is_forked_child || return 0

  for (( ; current_step <= ${#plan[@]}; current_step++)); do
    omit_step "$current_step" 'stopped early'
  done

  seed_advice >>"$job_dir/remarks"
  if [ -n "$is_full" ]; then
    echo "Not part of --full: $(suites_of extra | xargs)"
    echo "The output of each step is in $saved_run."
    [[ -z ${is_incomplete:-} && ! -e $job_dir/statuses ]] || echo 'To run the failed and the missing steps: scripts/test --full --resume'
  fi >>"$job_dir/remarks"

  end_with_totals "$status"
}

# Runs the suites in $planned, and exits.
run_suites() {
  local name line count=0
  plan=()
  for name in $planned; do
    while IFS= read -r line; do
      [ -n "$line" ] || continue
      count=$((count + 1))
      plan[count]="$name: $line"
    done <<<"$(field "$name" step)"
  done

  seed_advice
  current_step=1
  trap end_suites EXIT
  # Without this trap, Bash continues if the step survives the signal.
  trap 'exit 130' INT

  for (( ; current_step <= count; current_step++)); do
    run_planned_step "$current_step"
  done
  has_finished=1
}
