# shellcheck shell=bash disable=SC2154
# The suites of scripts/test, followed by the commands of their steps.

FIRST_RELEASE=0ba6233
PREVIOUS_RELEASE=c6ed6f4c

# The quick suite's simulator is not optimized, so the longer runs are left to --full.
QUICK_FAULT_SECONDS=8
# The seeds of the plans in jepsen-like/sim/plans that are short enough for the quick suite. --full runs all of them.
QUICK_PLANS='322133'

QUICK_PROCESS_TESTS='
  apply::an_export_changes_nothing_here_and_rebuilds_another_cluster
  no_loss::kill_nine_of_each_node_in_turn_loses_nothing
  no_loss::a_paused_leader_loses_its_leadership_but_no_records
  no_loss::a_node_stopped_gracefully_transfers_leadership_and_rejoins
  slow_disks::no_task_waits_for_the_disk_when_a_log_is_trimmed_or_opened
'
# The full names of the process tests that do not fit into the time of .ci/run, and are left to --full.
SLOW_PROCESS_TESTS='
  reports::every_report_follows_the_rule_in_every_outage
'

# --- suites ---------------------------------------------------------------------------------
#
#   suite NAME GROUP MINUTES NEEDS PURPOSE STEP...
#
# A step is a command whose words have no spaces. It runs in a subshell, and must work without the earlier steps and take
# well under an hour, because --full resumes at a step. An `uncounted` step runs in the main shell instead, where it can
# start background jobs, and its failure ends the run.

suite quick daily '~15' '(Python)' 'The workspace, five process tests, three Kafka clients, real faults and short simulations' \
  test_tools 'uncounted '{build_programs,build_tests} quick_processes 'beside_cluster unit' 'uncounted await_job clients' \
  quick_faults 'uncounted await_job '{simulations,repeated_simulation,saved_plans}
# plan_changes adds the steps of this suite.
suite changed daily '~1-15' '(Python) (git)' 'The parts of quick that your changes can affect, and the closest process tests'
suite more-processes daily 11 '(root)' 'The process tests that CI adds to quick: all but the upgrades and the slowest' \
  'with_programs more_processes'
suite unit daily 12 '' "The workspace's tests, without real processes" \
  unit
suite cluster daily 13 '(root) (git)' "The client's doctests, processes and upgrade" \
  'with_releases cluster'
suite all daily 25 '(root) (git)' 'The suites unit and cluster' \
  unit 'with_releases cluster'

suite dependencies full '~10' '' 'Licenses, banned crates and security advisories, with cargo-deny' \
  dependencies
suite tools full '<1' 'Python' "This script, the tests' isolation, the soak's checks and the benchmark tools" \
  test_tools
suite workspace full 12 '' "The suite unit, beside a cluster for the client's examples" \
  'with_programs beside_cluster unit'
suite planner full 4 '' 'Balancing and rack outages in a model of 100 nodes and 300,000 partitions' \
  large_plans
suite processes full 12 '(root)' 'Commands and real nodes that are killed, paused and restarted' \
  'with_programs processes --skip upgrade::'
suite upgrade full 1 '(git)' 'Upgrades from the first and the previous release; building them once adds ~45 minutes' \
  'build_release '{"FLOE_RELEASED_BIN $FIRST_RELEASE","FLOE_PREVIOUS_BIN $PREVIOUS_RELEASE"} 'with_releases processes upgrade::'
suite clients full '~50' 'Python (apt)' 'All Kafka clients, also with TLS, authentication and ACLs, and during restores' \
  'with_programs scripts/test-clients --install'{,' --closed',' --undo'}
suite fixtures full '~3' 'Python (mvn) (go)' "The tutorial, and the manual's fixtures for pytest, JUnit and Go" \
  'with_programs scripts/test-fixtures'
suite platforms full '~20' 'Linux Python (micromamba)' 'Compilation for macOS and Windows, and the portable platform' \
  'with_programs scripts/test-platforms '{macos,client,'portable journal'}
suite remote full '~3' 'curl (micromamba)' 'The S3 client with SeaweedFS' \
  scripts/test-remote
suite packages full '~60' 'root Python debootstrap podman' 'Building, installing and starting the packages' \
  packages
suite release full '~15' 'Linux Python (go) (apt)' "The workflows, the client's crates and the steps of a release" \
  'with_programs scripts/test-release --install'
suite deploy full '~75' 'root Python mvn (micromamba)' 'The image, Compose, Helm, monitoring and the migration from Kafka' \
  'with_programs scripts/test-deploy --install '{'chart api_server helm','compose docker dockerfile',image_build,monitoring,migration} \
  'with_releases scripts/test-deploy --install kubernetes'
suite mirror full '~60' 'Linux Python (apt)' 'Mirrors of three Kafka versions and of another Floe cluster' \
  'with_programs scripts/test-mirror --install --kafka '{4.4,3.7,2.8}
suite schemas full '~10' 'Linux Python (apt)' 'The schema registry with real serializers' \
  'with_programs schemas'
suite lake full '~20' 'Linux Python mvn (apt) (micromamba)' 'Queries and Iceberg tables, read by DuckDB, PyIceberg and Spark' \
  'with_programs scripts/test-lake'
suite apps full '~21' 'Linux Python (apt)' 'The app server and the delivery example, with Chromium, nginx and PostgreSQL' \
  'with_programs scripts/test-apps --install'
suite browser full '~10' 'Python (apt)' "The console and the demo's map in Chromium" \
  'with_programs scripts/test-browser --install'
suite faults full '~2' 'Linux (root)' 'Kills, network faults and power cuts of real nodes' \
  'with_programs real_faults 12 kill,cut,power-cut,reset'
suite soak full '~13' 'root Python mkfs.ext4 mkfs.xfs' 'Six real nodes with 2,000 partitions on failing block devices' \
  soak
suite soak-self-test full '~2' 'root Python mkfs.ext4 mkfs.xfs' 'The soak catches block devices that ignore flushes' \
  soak_self_test
suite model full '~2' 'gcc (apt)' 'Every state of a model of direct appends and commits, with SPIN' \
  'scripts/jepsen model --install'
suite simulations full '~100' 'Linux' 'The saved plans, and 358 simulated clusters under faults' \
  build_optimized_simulator replay_all_plans 'simulate_optimized '{0,50,100,150,200,250}' --seeds 50' \
  'simulate 0 --seeds 12 --seconds 6 --scenarios days' 'simulate 300 --seeds 4 --twice' \
  'simulate_optimized '{'0 --seeds 40','40 --seeds 2 --twice'}' --seconds 16 --scenarios zones'
suite mutants full '~90' 'Linux git' 'The simulator finds each planted bug' \
  'planted_bugs '{1..12}/12
suite apps-mutants full '~20' 'git' "The app server's tests find each planted bug" \
  scripts/test-apps-mutants
suite lake-mutants full '~10' 'git' "The exporter's tests find each planted bug, and make 10,000 commits" \
  scripts/test-lake-mutants

suite older-clients extra '~45' 'Python (apt)' 'The Kafka clients in their current and older versions' \
  'with_programs scripts/test-clients --install --all'
suite arm extra '~20' 'Python qemu-aarch64' 'The tutorial with a cross-compiled Arm binary' \
  'scripts/test-platforms arm'

# --- builds ---------------------------------------------------------------------------------

# Builds `floe`, and the targets that the arguments select.
build_floe() {
  workspace build --bins "$@"
  export FLOE_BIN=${FLOE_BIN:-$target/debug/floe} FLOE_REAL_BIN=${FLOE_REAL_BIN:-$target/debug/examples/floe-real}
}

build_programs() { build_floe --example floe-real --example floe-sim --test processes; }

with_programs() {
  build_programs
  "$@"
}

# Sets the variable $1 to a cached binary of commit $2, unless it is set. In a checkout without that commit, it stays
# unset, and the tests that need it are skipped.
build_release() {
  local binary=$target/floe-$2 tree=$target/released
  [ -z "${!1:-}" ] || return 0

  if [ ! -x "$binary" ]; then
    git cat-file -e "$2" 2>/dev/null || return 0
    rm -rf "$tree"
    git worktree prune
    git worktree add -q --detach "$tree" "$2"

    (cd "$tree" && cargo build -q --release --bin floe --target-dir "$tree/target") || return
    mv "$tree/target/release/floe" "$binary"
    git worktree remove --force "$tree"
  fi

  export "$1=$binary"
}

with_releases() {
  build_release FLOE_RELEASED_BIN "$FIRST_RELEASE"
  build_release FLOE_PREVIOUS_BIN "$PREVIOUS_RELEASE"
  with_programs "$@"
}

# --- Rust tests -----------------------------------------------------------------------------

unit() { workspace test --no-fail-fast; }

# Tests the packages in the comma-separated list $1. It must have those that no other uses, which enable all features.
# shellcheck disable=SC2086 # names without spaces
test_packages() { shared_cargo test --no-fail-fast -p ${1//,/ -p } "${@:2}"; }

large_plans() { FLOE_TEST_PLANNER_PARTITIONS=300000 workspace test --lib plan::tests::large::a_hundred_nodes; }

# Runs a command while a local cluster is up. The client's doctests and examples connect to that cluster.
beside_cluster() (
  dir=$(mktemp -d)
  trap 'scripts/cluster clean --dir "$dir/cluster" >/dev/null 2>&1; rm -rf "$dir"' EXIT

  # scripts/cluster passes no settings to its nodes, so a wrapper adds those of test clusters.
  settings='--set raft.suspect_after=5s --set raft.fence_after=6s'
  [[ $("$FLOE_BIN" config show) != *node.threads* ]] || settings+=' --set node.threads=4'
  binary=$FLOE_BIN
  [[ $binary == /* ]] || binary=$PWD/$binary
  printf '#!/usr/bin/env bash\nexec %q "$@" %s\n' "$binary" "$settings" >"$dir/floe"
  chmod +x "$dir/floe"

  port=$(free_base_port)
  FLOE_BIN=$dir/floe scripts/cluster up --dir "$dir/cluster" --base-port "$port"
  FLOE_EXAMPLE_SERVER=127.0.0.1:$port,127.0.0.1:$((port + 10)) "$@"
)

processes() {
  local round
  for ((round = 1; round <= ${repeat:-1}; round++)); do
    [ -z "$repeat" ] || echo "process tests, round $round of $repeat"
    workspace test --test processes -- --test-threads=2 "$@"
  done
}

cluster() {
  beside_cluster workspace test --doc client
  processes
}

quick_processes() {
  local names name others
  names=$(workspace test -q --test processes -- --list | sed -n 's/: test$//p')

  # Rust's harness ignores a name that matches no test.
  for name in $QUICK_PROCESS_TESTS $SLOW_PROCESS_TESTS; do
    grep -qxF "$name" <<<"$names" || { echo "scripts/lib/suites.sh names an unknown test: $name"; return 1; }
  done

  others=$(($(wc -w <<<"$names") - $(wc -w <<<"$QUICK_PROCESS_TESTS")))
  echo "SKIPPED $others process tests: run them with scripts/test processes upgrade"
  # shellcheck disable=SC2086 # names without spaces
  processes --exact $QUICK_PROCESS_TESTS
}

more_processes() {
  local name options=(--exact)
  for name in $QUICK_PROCESS_TESTS $SLOW_PROCESS_TESTS; do options+=(--skip "$name"); done
  for name in $SLOW_PROCESS_TESTS; do echo "SKIPPED the slow test $name: run it with scripts/test processes"; done

  # Without these, the upgrade tests report themselves as skipped.
  unset FLOE_RELEASED_BIN FLOE_PREVIOUS_BIN
  processes "${options[@]}"
}

# --- faults ---------------------------------------------------------------------------------

# Injects the faults $2 into real nodes for $1 seconds. Faults that this machine does not support are skipped, so the
# list should include kills, which require no privileges. With FLOE_TEST_REQUIRE_FAULTS=1, they fail the step instead.
real_faults() {
  [ -z "${FLOE_TEST_REQUIRE_FAULTS:-}" ] || require_faults "$2"
  [ "$(uname)" = Linux ] || { echo "SKIPPED the faults $2: they need Linux"; return; }

  scripts/jepsen real --seconds "$1" --nodes 3 --faults "$2" --first-seed "$first_seed" -o json | tee "$job_dir/faults.json"
  tr '{' '\n' <"$job_dir/faults.json" | sed -n 's/^"fault":"\([^"]*\)","reason":"\(.*\)"}.*/SKIPPED the fault \1: \2/p'
}

quick_faults() { real_faults 5 power-cut,kill; }

require_faults() {
  local diagnosis fault
  # The status is 5 if any fault is unsupported, even one that is not in the list.
  diagnosis=$(scripts/jepsen doctor) || [ $? -eq 5 ]

  for fault in ${1//,/ }; do
    [[ $diagnosis == *"\"name\":\"$fault\",\"possible\":true"* ]] || { echo "this machine cannot inject $fault: $diagnosis"; return 1; }
  done
}

# shellcheck disable=SC2086 # options without spaces
soak() { scripts/test-soak --seed "$first_seed" $soak_options; }

soak_self_test() { scripts/test-soak --seed "$first_seed" --self-test; }

# Runs the simulator with the remaining arguments, starting $1 seeds after the first.
simulate() {
  [ "$(uname)" = Linux ] || { echo "SKIPPED the simulations with ${*:2}: they repeat only on Linux"; return; }

  # At the lowest priority, the run would take hours on a machine that is busy with something else.
  nice -n 5 scripts/jepsen sim --first-seed $((first_seed + $1)) "${@:2}" -o json
}

simulate_in_test_build() { FLOE_SIM_BIN=${FLOE_SIM_BIN:-$target/debug/examples/floe-sim} simulate "$@"; }

build_optimized_simulator() { [ -n "${FLOE_SIM_BIN:-}" ] || workspace build --profile sim --example floe-sim; }

simulate_optimized() {
  build_optimized_simulator
  FLOE_SIM_BIN=${FLOE_SIM_BIN:-$target/sim/examples/floe-sim} simulate "$@"
}

# Runs the saved plans of the given seeds. A plan contains its own length and scenario.
replay_plans() {
  local seed status=0
  [ "$(uname)" = Linux ] || { echo "SKIPPED the saved plans: they repeat only on Linux"; return; }

  for seed; do
    nice -n 5 scripts/jepsen sim --first-seed "$seed" --plan "jepsen-like/sim/plans/$seed.json" -o json || status=$?
  done
  return "$status"
}

# shellcheck disable=SC2086 # seeds without spaces
replay_quick_plans() { FLOE_SIM_BIN=${FLOE_SIM_BIN:-$target/debug/examples/floe-sim} replay_plans $QUICK_PLANS; }

replay_all_plans() {
  local plan seeds=()
  for plan in jepsen-like/sim/plans/*.json; do seeds+=("$(basename "$plan" .json)"); done

  build_optimized_simulator
  FLOE_SIM_BIN=${FLOE_SIM_BIN:-$target/sim/examples/floe-sim} replay_plans "${seeds[@]}"
}

# Tests one part of the planted bugs, such as 3/12. Their seeds are fixed, because a rare bug could survive new ones by chance.
planted_bugs() {
  local part=${1%/*} parts=${1#*/} index patches=(jepsen-like/sim/mutants/*.patch) options=(-o json)
  for ((index = part - 1; index < ${#patches[@]}; index += parts)); do
    options+=(--only "$(basename "${patches[index]}" .patch)")
  done

  scripts/jepsen mutants "${options[@]}"
}

# --- other tools ----------------------------------------------------------------------------

PYTHON_ADVICE='install Python 3.14 or later with venv'

test_tools() {
  has_python || { echo "SKIPPED the tests of scripts/test and scripts/bench compare: $PYTHON_ADVICE"; return; }

  python3 -m unittest discover -s tests/runner -t tests
  python3 -m unittest discover -s tests/soak -t tests
  python3 -m unittest discover -s tests/bench/compare -t tests
}

dependencies() {
  local version=0.19.0 tools checks=(licenses bans sources)
  tools=$target/cargo-deny-$version
  command -v cargo-deny >/dev/null 2>&1 || cargo install -q --locked --root "$tools" "cargo-deny@$version"
  if [ -n "${FLOE_SKIP_ADVISORIES:-}" ]; then
    echo "SKIPPED security advisories: FLOE_SKIP_ADVISORIES is set"
  else
    checks+=(advisories)
  fi
  PATH=$PATH:$tools/bin cargo-deny --locked --workspace check --hide-inclusion-graph "${checks[@]}"
}

packages() {
  # Do not package the test binary, because it requires this machine's glibc version.
  env -u FLOE_BIN scripts/package
  python3 -m unittest tests.packages.test_packages
}

schemas() {
  scripts/test-schemas --install

  # These tests need the Python client that the script has installed.
  FLOE_SCHEMAS_PYTHON=$(realpath "${FLOE_CLIENTS_DIR:-target/clients}")/schemas/python/bin/python \
    workspace test --test api -- typed::confluents_python differential::
}

# --- background jobs of the quick suite -----------------------------------------------------

quick_tutorial() {
  has_python || { echo "SKIPPED the tutorial: $PYTHON_ADVICE"; return; }
  scripts/test-fixtures tutorial pytest
}

quick_kafka_clients() {
  has_python || { echo "SKIPPED the Kafka clients: $PYTHON_ADVICE"; return; }
  scripts/test-clients confluent-kafka kafka-python aiokafka
}

quick_clients() {
  quick_tutorial
  quick_kafka_clients
}

clients() { counted quick_clients; }
simulations() {
  counted simulate_in_test_build 0 --seeds 4 --seconds "$QUICK_FAULT_SECONDS"
  # Its episode has faults of its own.
  counted simulate_in_test_build 0 --seeds 1 --seconds 2 --scenarios recover
}
# This is a separate job because it uses only one core, and would otherwise run alone at the end.
repeated_simulation() { counted simulate_in_test_build 4 --seeds 1 --seconds "$QUICK_FAULT_SECONDS" --twice; }
saved_plans() { counted replay_quick_plans; }

# The client checks mostly wait, so they run while the tests compile. The simulations use the CPU that all others leave.
build_tests() {
  start_job clients
  start_job simulations
  start_job repeated_simulation
  start_job saved_plans
  workspace test --no-run
}
