# shellcheck shell=bash
# The builds and the runner that .ci/full and .ci/search share. Source it after .ci/lib.sh.
#
# PARTS has a line for each part, with its name and a description. The function `part_NAME` runs the checks.

export COTERIE_FIRST_SEED=${COTERIE_FIRST_SEED:-$(od -An -N4 -tu4 /dev/urandom | tr -d ' ')}
export COTERIE_IMAGE=coterie:tested
OWN_PROGRAM=${COTERIE_TESTED_PROGRAM:+$(realpath "$COTERIE_TESTED_PROGRAM")}
[ -z "$OWN_PROGRAM" ] || export COTERIE_TESTED_PROGRAM=$OWN_PROGRAM

# Each line has the name of a part, `passed`, `failed` or `interrupted`, the commit and the seconds.
RESULTS=$PWD/target/${0##*/}-results.txt

# Builds the image from the files that a clone would have, and names its program in COTERIE_TESTED_PROGRAM.
build_image() {
  [ -z "${has_image:-}" ] || return 0
  require_docker
  local builder container built=target/image/built-$$
  if [ -n "$OWN_PROGRAM" ]; then
    deploy/tests/image $COTERIE_IMAGE "$OWN_PROGRAM"
  else
    builder=$(sed -n 's/^ARG RUST_IMAGE=//p' Dockerfile)
    if ! docker image inspect "$builder" >/dev/null 2>&1 && ! timeout 120 docker pull --quiet "$builder"; then
      echo "$builder cannot be pulled, so the image is built with this machine's toolchain"
      builder=coterie-rust-image:$(rustc --version | cut -d' ' -f2)
      docker image inspect "$builder" >/dev/null 2>&1 || deploy/tests/rust-image "$builder"
    fi
    rm -rf target/clone
    mkdir target/clone
    git ls-files -z | tar --create --null --files-from - | tar --extract --directory target/clone
    docker build --quiet --tag $COTERIE_IMAGE --build-arg RUST_IMAGE="$builder" target/clone
  fi
  mkdir -p target/image
  export COTERIE_TESTED_PROGRAM=$PWD/target/image/coterie
  container=$(docker create $COTERIE_IMAGE)
  docker cp "$container:/coterie" "$built"
  # An equal program stays, because another call may be running it.
  if cmp -s "$built" "$COTERIE_TESTED_PROGRAM"; then rm "$built"; else mv "$built" "$COTERIE_TESTED_PROGRAM"; fi
  docker rm "$container" >/dev/null
  has_image=1
}

# Builds the development programs and the examples, as .ci/run does.
build_programs() { cargo build --locked --workspace --bins --examples; }

# All calls select the same packages and features, so they share one build. It includes the programs of each tested crate.
optimized_test() { cargo test --locked --profile optimized --workspace --features "$SLOW_FEATURES" "$@"; }

# build_release COMMIT: names the program of that release in COTERIE_PROGRAM_<COMMIT>. Later runs keep the program.
build_release() {
  local program=$PWD/target/$1/program/coterie
  export "COTERIE_PROGRAM_${1^^}=$program"
  [ ! -x "$program" ] || return 0
  git cat-file -e "$1^{commit}" || fail "the history lacks $1; run \`git fetch --unshallow\`"
  mkdir -p "target/$1"
  # The releases share their dependencies' builds. With fresh timestamps, Cargo rebuilds each release's own crates.
  git archive "$1" | tar -xm -C "target/$1"
  # An unoptimized seed of a secure cluster applies entries more slowly than the other two commit them.
  CARGO_PROFILE_OPTIMIZED_INHERITS=dev CARGO_PROFILE_OPTIMIZED_OPT_LEVEL=1 CARGO_PROFILE_OPTIMIZED_CODEGEN_UNITS=1 \
    CARGO_PROFILE_OPTIMIZED_DEBUG=false env --chdir "target/$1" \
    cargo build --locked --profile optimized --target-dir ../releases -p coterie-cli --bin coterie
  install -D target/releases/optimized/coterie "$program"
}

# unpack_servers PACKAGE...: unpacks Debian packages into target/peers, because installing them would start a server.
unpack_servers() {
  mkdir -p target/peers
  as_root flock --close /run/lock/coterie-ci apt-get update -qq
  (cd target/peers && apt-get download -qq "$@" && for package in ./*.deb; do dpkg -x "$package" .; done)
}

# measure_slow_links OPTION...: runs one slow point of every case of the benchmark `slow`.
measure_slow_links() {
  local slow=(target/optimized/benchmark slow --allow-slow --jobs 6 "$@")
  "${slow[@]}" --cases leader,follower,seeds,peers,entries,snapshot --round-trips 400 --rates 256
  # BBR can keep one of the downloads slow for minutes. docs/operate/tuning.md advises against it for such a site.
  "${slow[@]}" --cases site,realistic-site --rates 10000 --congestion-control cubic --append
}

install_packaging_tools() {
  install_debian dpkg-dev lintian
  PATH=$PWD/target/cargo-tools/bin:$PATH
  cargo install --locked cargo-deb --version 3.8.0 --debug --root target/cargo-tools
}

# Puts qemu-aarch64-static on the PATH. The packages are unpacked, because installing them would register binfmt handlers.
install_qemu() {
  local directory=$PWD/target/qemu
  local emulator=$directory/usr/bin/qemu-aarch64-static
  PATH=$directory/usr/bin:$PATH
  if [ ! -x "$emulator" ]; then
    rm -rf "$directory" "$directory.partial"
    mkdir -p "$directory.partial"
    as_root flock --close /run/lock/coterie-ci apt-get update -qq
    (
      cd "$directory.partial" || exit
      apt-get download -qq qemu-user
      dpkg -x qemu-user_*.deb .
      # Since Debian 13, this package has the static emulators, and qemu-user-static has at most links to them.
      if [[ $(ldd usr/bin/qemu-aarch64 2>&1) == *"=>"* ]]; then
        apt-get download -qq qemu-user-static
        dpkg -x qemu-user-static_*.deb .
      else
        ln -sf qemu-aarch64 usr/bin/qemu-aarch64-static
      fi
      rm ./*.deb
    )
    mv "$directory.partial" "$directory"
  fi
  "$emulator" --version >/dev/null || fail "$emulator does not run; delete $directory to unpack it again"
}

require_root() {
  [ "$(id -u)" = 0 ] || fail "this part creates namespaces or mounts, so it must run as root"
  install_debian iproute2 iptables strace
}

# Prints the commit. A result with other files or another program says nothing about it, so those add a suffix.
tested_state() {
  echo "$(git rev-parse --short=12 HEAD)$([ -z "$(git status --porcelain)" ] || echo +changes)${OWN_PROGRAM:++program}"
}

last_result() { awk -v part="$1" '$1 == part { last = $2 " " $3 " " $4 } END { print last }' "$RESULTS"; }

# select_parts ARGUMENT...: sets `selected` to the named parts, or else to those that have not passed on this commit.
select_parts() {
  local part
  if [[ ${1:-} == --list || ${1:-} == --help ]]; then echo "$PARTS" && exit; fi
  mkdir -p target/parts
  touch "$RESULTS"
  commit=$(tested_state) selected=("$@")
  mapfile -t names < <(cut -d' ' -f1 <<<"$PARTS")
  for part in "$@"; do
    declare -F "part_$part" >/dev/null || fail "there is no part \"$part\". The parts are:"$'\n'"$PARTS"
  done
  for part in "${names[@]}"; do
    [[ $# -gt 0 || ($commit != *+* && $(last_result "$part") == "passed $commit "*) ]] || selected+=("$part")
  done
  # An interrupted run must not keep the results of an earlier one.
  for part in "${selected[@]}"; do echo "$part interrupted $commit" >>"$RESULTS"; done
  echo "COTERIE_FIRST_SEED=$COTERIE_FIRST_SEED"
}

# run_parts PART...: runs those of the parts that are selected, one after the other.
run_parts() {
  local part started result
  for part in "$@"; do
    [[ " ${selected[*]} " == *" $part "* ]] || continue
    step "$part, with its output in target/parts/$part.txt"
    started=$SECONDS result=passed
    # Bash ignores `set -e` inside a command whose status is tested, so the status is read afterwards.
    set +e
    (set -e; "part_$part") </dev/null >"target/parts/$part.txt" 2>&1
    [ $? -eq 0 ] || result=failed
    set -e
    [ "$(tested_state)" = "$commit" ] || commit=${commit%%+*}+changes
    echo "$part $result $commit $((SECONDS - started))" >>"$RESULTS"
    [ $result = passed ] || tail --verbose --lines 100 "target/parts/$part.txt"
  done
}

jobs_started=()

# start_job COMMAND...: runs a command in the background. Job control gives it a process group for `stop_jobs`.
start_job() {
  set -m
  ("$@") </dev/null &
  jobs_started+=("$!")
  set +m
}

wait_for_last_job() {
  wait "${jobs_started[-1]}" || fail "a background job has failed; its output is above"
  unset 'jobs_started[-1]'
}

wait_for_jobs() {
  while [ ${#jobs_started[@]} -gt 0 ]; do
    wait "${jobs_started[0]}" || fail "a background job has failed; its output is above"
    jobs_started=("${jobs_started[@]:1}")
  done
}

stop_jobs() {
  local job
  for job in "${jobs_started[@]}"; do kill -- "-$job" 2>/dev/null || true; done
}

# at_lowest_priority COMMAND...: runs the command in this job, which from now on yields to the script's other jobs.
at_lowest_priority() {
  chrt --idle --pid 0 "$BASHPID"
  "$@"
}

# Prints the last result of every part, and fails unless each selected one has passed.
report() {
  local part result at seconds failed=()
  step "results"
  for part in "${names[@]}"; do
    read -r result at seconds <<<"$(last_result "$part")"
    printf '%-13s %s\n' "$part" "${result:-never run}${at:+ on $at}${seconds:+ in $seconds s}"
    [[ $result == passed || " ${selected[*]} " != *" $part "* ]] || failed+=("$part")
  done
  [ ${#failed[@]} -eq 0 ] || fail "these parts did not pass: ${failed[*]}"
}
