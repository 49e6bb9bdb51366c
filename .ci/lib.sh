# shellcheck shell=bash
# Settings and installers that the scripts in this directory share. Source it from the repository's root.
#
# Pinned tools go into target/. Only Debian packages are installed on the system, which needs root or sudo.

export CARGO_TERM_COLOR=never
# Nothing is compiled twice here, so incremental compilation only costs time.
export CARGO_INCREMENTAL=0
# A failure in CI may be hard to repeat, so its backtrace has line numbers.
export CARGO_PROFILE_DEV_DEBUG=line-tables-only
PATH=$PWD/target/python/bin:$PATH:$PWD/target/tools/bin:/usr/sbin

step() { printf '\n== %s (%s s)\n' "$*" "$SECONDS"; }

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

as_root() {
  if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# install_debian COMMAND PACKAGE...: installs the packages unless the command is already there.
install_debian() {
  # Without the lock, the command could belong to a package that is not configured yet.
  (lock_installations && command -v "$1" >/dev/null) && return
  shift
  install_debian_packages "$@"
}

# Waits until no other part of .ci/full installs anything. Call it in a subshell, whose end releases the lock.
lock_installations() {
  mkdir -p target
  exec 9>target/installations.lock
  flock 9
}

install_debian_packages() (
  lock_installations
  as_root apt-get update -qq
  as_root env DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends "$@" >/dev/null 9>&-
)

# install_conda LIST DIRECTORY: installs the programs of the list from conda-forge.
install_conda() (
  lock_installations
  cmp -s "$1" "$2/installed.txt" && return
  command -v micromamba >/dev/null || fail "micromamba is not on the PATH; it installs $1"
  rm -rf "$2"
  micromamba create --quiet --yes --prefix "$PWD/$2" --override-channels --channel conda-forge --file "$1"
  cp "$1" "$2/installed.txt"
)

install_conda_tools() { install_conda .ci/conda-packages.txt target/tools; }

# Installs .ci/requirements.txt into a virtual environment.
install_python_tools() {
  cmp -s .ci/requirements.txt target/python/installed.txt && return
  rm -rf target/python
  python3 -m venv target/python
  # The file pins every package. axe-playwright-python supplies only a script, so Playwright is left out.
  target/python/bin/pip install --quiet --disable-pip-version-check --no-deps --requirement .ci/requirements.txt
  cp .ci/requirements.txt target/python/installed.txt
}

install_browser() {
  install_debian chromedriver chromium chromium-driver fonts-dejavu-core
}

require_docker() {
  docker version >/dev/null 2>&1 || fail "no Docker engine answers; this check runs containers"
}
