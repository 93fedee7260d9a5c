# shellcheck shell=bash
# Makes the test scripts independent of the user's environment and of the ports in use. The caller sets $root.

# Hides the user's clusters, credentials and node settings, as tests/launcher/environment.py does for the Python suites.
# $1 is a temporary directory. Only the outermost script does this, so that it can pass variables to the others.
isolate_environment() {
  [ -z "${FLOE_TEST_KEEP_ENVIRONMENT:-}" ] || return 0
  local name entry exceptions=${no_proxy:-${NO_PROXY:-}}

  for name in $(compgen -e | grep -E '^(FLOE|AWS|KAFKA)_' | grep -Evx -f "${root:?}/tests/launcher/kept-variables"); do
    unset "$name"
  done

  # This hides Floe's profiles, while pip and Go keep their configuration.
  mkdir "$1/config"
  for entry in "${XDG_CONFIG_HOME:-${HOME:-}/.config}"/*; do
    if [ -e "$entry" ] && [ "${entry##*/}" != floe ]; then ln -s "$entry" "$1/config/"; fi
  done
  export XDG_CONFIG_HOME=$1/config

  # Package managers still need the proxy.
  [ "$exceptions" = '*' ] || exceptions=127.0.0.1,localhost${exceptions:+,$exceptions}
  export no_proxy=$exceptions NO_PROXY=$exceptions FLOE_TEST_KEEP_ENVIRONMENT=1
}

# Prints the first of 30 free ports. They are above those of the Rust and Python tests, and below the ephemeral ports.
free_base_port() {
  local first=30000 size=30 blocks=90 attempt base port

  for ((attempt = 0; attempt < blocks; attempt++)); do
    # Concurrent runs start at different blocks.
    base=$((first + ($$ + attempt) % blocks * size))
    for ((port = base; port < base + size; port++)); do
      if (exec 7<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then continue 2; fi
    done

    echo "$base"
    return
  done

  echo "$0: found no $size consecutive free ports from $first" >&2
  return 1
}
