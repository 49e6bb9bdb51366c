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
export PYTHONPATH=$PWD/testing/support/python
# The features that enable the tests of .ci/full and .ci/search.
export SLOW_FEATURES=coterie-lab/hosts,coterie-seed/benchmarks,coterie-simulator/long-tests

step() { printf '\n== %s (%s s)\n' "$*" "$SECONDS"; }

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

as_root() {
  if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi
}

# install_debian PACKAGE...: installs the packages unless all are there. The lock keeps the lanes of .ci/full apart.
install_debian() {
  [ "$(dpkg-query --show --showformat '${db:Status-Status}\n' "$@" 2>&1 | sort -u)" != installed ] || return 0
  as_root flock --close /run/lock/coterie-ci env DEBIAN_FRONTEND=noninteractive \
    sh -c 'apt-get update -qq && apt-get install -qq -y --no-install-recommends -o Dpkg::Options::=--force-confold "$@"' sh "$@" >/dev/null
}

# install_conda NAME: installs the programs of .ci/conda-NAME.txt from conda-forge into target/NAME.
install_conda() {
  local list=.ci/conda-$1.txt directory=$PWD/target/$1
  cmp -s "$list" "$directory/installed.txt" && return
  command -v micromamba >/dev/null || fail "micromamba is not on the PATH; it installs $list"
  rm -rf "$directory"
  micromamba create --quiet --yes --prefix "$directory" --override-channels --channel conda-forge --file "$list"
  cp "$list" "$directory/installed.txt"
}

# Installs .ci/requirements.txt into a virtual environment.
install_python_tools() {
  cmp -s .ci/requirements.txt target/python/installed.txt && return
  rm -rf target/python
  python3 -m venv target/python
  # The file pins every package. axe-playwright-python supplies only a script, so Playwright is left out.
  target/python/bin/pip install --quiet --disable-pip-version-check --no-deps --requirement .ci/requirements.txt
  cp .ci/requirements.txt target/python/installed.txt
}

# in_python_crate COMMAND...: runs a command in the Python package's crate, which is outside the workspace.
# Its target directory is its own, so it can compile while a test calls Cargo.
in_python_crate() {
  VIRTUAL_ENV=$PWD/target/python CARGO_TARGET_DIR=$PWD/target/python-build env --chdir clients/python "$@"
}

# Builds the native module in clients/python, where every test imports the package. One call of a script builds it once.
build_python_package() {
  [ -z "${has_python_package:-}" ] || return 0
  install_python_tools
  in_python_crate maturin develop --quiet --locked --skip-install
  has_python_package=1
}

# go_tool ARGUMENT...: runs the pinned Go. The race detector needs cgo.
go_tool() {
  install_conda go
  CGO_ENABLED=${CGO_ENABLED:-1} CC=gcc GOTOOLCHAIN=local GOCACHE=$PWD/target/go-cache target/go/bin/go "$@"
}

# test_go_package [OPTION...]: runs the Go package's examples against a seed and a peer.
test_go_package() { go_tool -C clients/go test -count=1 "$@" ./...; }

# Ubuntu lacks these packages, but its hosted runners have a browser.
install_browser() { [ -x /usr/bin/chromedriver ] || install_debian chromium chromium-driver fonts-dejavu-core; }

require_docker() {
  docker version >/dev/null 2>&1 || fail "no Docker engine answers; this check runs containers"
}
