# Adds two copies of an application to the demo. Each copy uses its own peer through a Unix socket, so the
# peer can prove its exit. The application needs Linux 6.9 for that; docs/start/docker.md has the alternative.
#   Start it:     APPLICATION_IMAGE=scheduler docker compose -f docker-compose.yml -f docker/sidecar.yml up -d --build
#   Kill a copy:  docker kill app1

x-seed: &seed
  environment:
    COTERIE_LEASE: ${COTERIE_LEASE:-10s}

x-confined: &confined
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: on-failure

x-sidecar: &sidecar
  <<: *confined
  image: coterie:demo
  pull_policy: never
  command: peer auto 6300
  depends_on: [seed1, seed2, seed3]
  environment:
    COTERIE_CONFIG: /etc/coterie/seeds.csv
    COTERIE_SOCKET: /run/coterie/peer.sock
    COTERIE_STATE_DIR: /data/state
    COTERIE_LOG_FILE: none
    COTERIE_LOG_EVENTS: membership
    COTERIE_MESSAGES: "0"

# The application finds its peer at /run/coterie/peer.sock. It can be any user with the socket's group.
x-application: &application
  <<: *confined
  image: ${APPLICATION_IMAGE:?name the image of your application}
  user: "1000:1000"
  group_add: ["65532"]
  networks: [coterie]

x-list: &list ./docker/seeds.csv:/etc/coterie/seeds.csv:ro,z

# An ordinary new volume would belong to root, so the peer could not create its socket there.
x-socket-volume: &socket-volume
  driver_opts: { type: tmpfs, device: tmpfs, o: "uid=65532,gid=65532,mode=0750,size=64k" }

services:
  seed1: *seed
  seed2: *seed
  seed3: *seed

  # Only the peer mounts its state. The application's mount is read-only, so it cannot replace the socket.
  sidecar1:
    <<: *sidecar
    container_name: sidecar1
    volumes: ["socket1:/run/coterie", "state1:/data", *list]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.31" } }
  app1:
    <<: *application
    container_name: app1
    depends_on: [sidecar1]
    volumes: ["socket1:/run/coterie:ro"]

  sidecar2:
    <<: *sidecar
    container_name: sidecar2
    volumes: ["socket2:/run/coterie", "state2:/data", *list]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.32" } }
  app2:
    <<: *application
    container_name: app2
    depends_on: [sidecar2]
    volumes: ["socket2:/run/coterie:ro"]

volumes:
  socket1: *socket-volume
  socket2: *socket-volume
  state1:
  state2:
