# A demo cluster of three seeds and six peers on a private network. The event logs are written to logs/, for all users to read.
#   Start it:      docker compose up -d --build
#   List members:  curl localhost:8080/v1/members
#   Kill a peer:   docker kill peer3
#   Add peers:     docker compose up -d --scale peers=4
# Every node serves HTTP on its port 8080. Only the port of seed1 is published, on 127.0.0.1.
# The nodes have no keys, so COTERIE_INSECURE lets them trust every container on the network. docker/secure.yml adds keys.

x-node: &node
  image: coterie:demo
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

# The option `z` lets the containers use a bind mount under SELinux.
x-list: &list ./docker/seeds.csv:/etc/coterie/seeds.csv:ro,z

x-seed: &seed
  <<: *node
  depends_on:
    logs: { condition: service_completed_successfully }

x-seed-variables: &seed-variables
  COTERIE_INSECURE: "true"
  COTERIE_HTTP: 0.0.0.0:8080
  COTERIE_CONFIG: /etc/coterie/seeds.csv
  COTERIE_LOG_FILE: /logs/outputfile_seed_{port}.txt
  COTERIE_LOG_MODE: "644"
  COTERIE_DATA_DIR: /data
  # The demo removes a paused peer at once, and has short epochs. In production, keep both defaults.
  COTERIE_PAUSE_TOLERANCE: 0s
  COTERIE_FIRST_EPOCH: "0"

x-peer: &peer
  <<: *node
  # Each peer keeps its state in an anonymous volume.
  volumes: ["/data", "./logs:/logs:z", *list]
  # A peer retries until the seeds have a leader, so it need not wait for their first health check.
  depends_on: [seed1, seed2, seed3]
  environment: &peer-variables
    COTERIE_INSECURE: "true"
    COTERIE_HTTP: 0.0.0.0:8080
    COTERIE_CONFIG: /etc/coterie/seeds.csv
    COTERIE_LOG_FILE: /logs/outputfile_peer_{port}.txt
    COTERIE_LOG_MODE: "644"

# Docker starts several processes for each check. With an interval of 1 s, they would cost far more than the nodes.
x-health: &health
  interval: 10s
  timeout: 2s
  retries: 2
  start_period: 30s

services:
  # Builds the shared image and makes ./logs writable for the nodes, which run as an unprivileged user.
  logs:
    image: coterie:demo
    pull_policy: never
    build:
      context: .
      args:
        RUST_IMAGE: ${RUST_IMAGE:-docker.io/library/rust:1.100-slim-bookworm}
        # This builds fast and runs slowly. For production, run `docker build` without it.
        PROFILE: dev
    user: "0:0"
    network_mode: none
    volumes: ["./logs:/logs:z"]
    command: ["share", "/logs"]

  # Each seed listens on all interfaces, so it is reachable at any address that its name resolves to.
  seed1:
    <<: *seed
    container_name: seed1
    command: ["seed", "seed1", "5001"]
    environment: { <<: *seed-variables, COTERIE_LISTEN: "0.0.0.0:5001" }
    ports: ["127.0.0.1:${COTERIE_HTTP_PORT:-8080}:8080"]
    volumes: ["seed1:/data", "./logs:/logs:z", *list]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.11" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "seed", "--check", "127.0.0.1:5001"] }
  seed2:
    <<: *seed
    container_name: seed2
    command: ["seed", "seed2", "5002"]
    environment: { <<: *seed-variables, COTERIE_LISTEN: "0.0.0.0:5002" }
    volumes: ["seed2:/data", "./logs:/logs:z", *list]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.12" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "seed", "--check", "127.0.0.1:5002"] }
  seed3:
    <<: *seed
    container_name: seed3
    command: ["seed", "seed3", "5003"]
    environment: { <<: *seed-variables, COTERIE_LISTEN: "0.0.0.0:5003" }
    volumes: ["seed3:/data", "./logs:/logs:z", *list]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.13" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "seed", "--check", "127.0.0.1:5003"] }

  peer1:
    <<: *peer
    container_name: peer1
    command: ["peer", "auto", "6001"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.21" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer1:6001"] }
  peer2:
    <<: *peer
    container_name: peer2
    command: ["peer", "auto", "6002"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.22" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer2:6002"] }
  peer3:
    <<: *peer
    container_name: peer3
    command: ["peer", "auto", "6003"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.23" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer3:6003"] }
  peer4:
    <<: *peer
    container_name: peer4
    command: ["peer", "auto", "6004"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.24" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer4:6004"] }
  peer5:
    <<: *peer
    container_name: peer5
    command: ["peer", "auto", "6005"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.25" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer5:6005"] }
  peer6:
    <<: *peer
    container_name: peer6
    command: ["peer", "auto", "6006"]
    networks: { coterie: { ipv4_address: "${COTERIE_NET:-10.213.77}.26" } }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "peer6:6006"] }

  # Additional peers, started with --scale. Docker assigns their addresses.
  peers:
    <<: *peer
    command: ["peer", "auto", "6100"]
    environment:
      <<: *peer-variables
      COTERIE_LISTEN: "0.0.0.0:6100"
      COTERIE_LOG_FILE: /logs/outputfile_peer_{ip}_{port}.txt
    networks: [coterie]
    deploy: { replicas: 0 }
    healthcheck: { <<: *health, test: ["CMD", "/coterie", "peer", "--check", "127.0.0.1:6100"] }

networks:
  coterie:
    name: coterie
    ipam:
      config:
        # The fixed addresses above are in the lower half of the subnet. Docker assigns addresses from the upper half.
        - subnet: "${COTERIE_NET:-10.213.77}.0/24"
          ip_range: "${COTERIE_NET:-10.213.77}.128/25"

volumes:
  seed1:
  seed2:
  seed3:
