# shellcheck shell=bash
# The functions of processes-portable.sh for Linux, where a minimal installation has neither ps nor Perl.

read_process_state() {
  local stat
  # Avoid $(<file), because bash exits if the file is missing, even when the error is handled.
  { read -r stat <"/proc/$1/stat"; } 2>/dev/null || return 1
  stat=${stat##*) }
  process_state=${stat%% *}
}

has_argument() {
  local argument
  while IFS= read -r -d '' argument; do
    [ "$argument" != "$2" ] || return 0
  done 2>/dev/null <"/proc/$1/cmdline"
  return 1
}

children_of() { cat "/proc/$1/task/$1/children" 2>/dev/null; }

# The main thread of a killed process can exit while other threads, blocked in a write, still hold its files.
has_exited() {
  read_process_state "$1" || return 0
  local threads=("/proc/$1/task/"*)
  [[ $process_state == [ZX] && ${#threads[@]} -le 1 ]]
}

exec_detached() {
  local fd
  for fd in /proc/self/fd/*; do
    fd=${fd##*/}
    [ "$fd" -le 2 ] || eval "exec $fd>&-"
  done
  exec setsid "$@"
}

copy_within() { timeout "$1" cat; }
lock_within() { flock -w "$1" 0; }
is_stdin() { [ /proc/self/fd/0 -ef "$1" ]; }
canonical_dir() { realpath -m -- "$1"; }
