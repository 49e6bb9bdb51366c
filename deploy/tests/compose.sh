# shellcheck shell=bash
# Runs the compose files in a temporary directory. Source it after .ci/lib.sh.

require_docker

DEADLINE_SECONDS=60
# The project and the image have a name of their own, so that the user's volumes and `coterie:demo` image stay untouched.
NAME=coteriedemo$$
export COTERIE_NET=10.213.252 COTERIE_HTTP_PORT=0
COMPOSE_FILES=(--file docker-compose.yml)
# The images to remove at the end.
IMAGES=("$NAME")

compose() {
  local tool=(docker-compose)
  if docker compose version >/dev/null 2>&1; then tool=(docker compose); fi
  (cd "$directory" && "${tool[@]}" --project-name "$NAME" "${COMPOSE_FILES[@]}" "$@")
}

clean_up() {
  [ $? -eq 0 ] || compose logs --tail 20 || true
  compose down --volumes --timeout 1 >/dev/null 2>&1 || true
  docker image rm "${IMAGES[@]}" >/dev/null 2>&1 || true
  rm -rf "$directory"
}

# wait_until DESCRIPTION COMMAND...
wait_until() {
  local description=$1 deadline=$((SECONDS + DEADLINE_SECONDS))
  shift
  until "$@"; do
    [ "$SECONDS" -lt "$deadline" ] || fail "waited $DEADLINE_SECONDS s for $description"
    sleep 0.2
  done
  echo "ok: $description"
}

# prepare_demo PROGRAM: copies the compose files to $directory, and builds the image.
prepare_demo() {
  # The compose file fixes the names of its containers and of its network.
  if docker network inspect coterie >/dev/null 2>&1; then
    fail "the network \"coterie\" exists, so a demo may be running. Stop it with \`docker compose down\`."
  fi

  directory=$(mktemp -d)
  trap clean_up EXIT
  mkdir "$directory/logs"
  cp -r docker docker-compose.yml "$directory"
  sed -i "s/image: coterie:demo$/image: $NAME/" "$directory/docker-compose.yml" "$directory"/docker/*.yml
  deploy/tests/image "$NAME" "$1"
}
