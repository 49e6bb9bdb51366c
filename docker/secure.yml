# Runs the demo as a secure cluster: nodes connect over TLS, and each seed signs its votes.
#   docker compose -f docker-compose.yml -f docker/secure.yml up -d --build
# The keys, the seed list and the join token share one volume because the demo runs on one machine. In production, give each
# seed only its own key. HTTP is not encrypted, so each seed serves it only on 127.0.0.1 inside its container.
# A peer would need a token of its own for HTTP, so the peers serve none.
# With keys, the COTERIE_INSECURE of docker-compose.yml has no effect.

x-seed: &seed
  depends_on:
    keys: { condition: service_completed_successfully }
  volumes: ["keys:/keys:ro"]
  environment:
    COTERIE_HTTP: 127.0.0.1:8080
    COTERIE_CONFIG: /keys/seeds.csv
    COTERIE_KEY_FILE: /keys/seed_{ip}_{port}.key

x-peer: &peer
  volumes: ["keys:/keys:ro"]
  environment:
    COTERIE_HTTP: ""
    COTERIE_CONFIG: /keys/seeds.csv
    # Only a peer without keys sends demo messages and logs broadcasts by default.
    COTERIE_MESSAGES: "10"
    COTERIE_LOG_EVENTS: all

services:
  # Generates the seed keys, a seed list that contains them, and the join token. Existing files are kept.
  keys:
    image: coterie:demo
    pull_policy: never
    network_mode: none
    depends_on:
      logs: { condition: service_completed_successfully }
    volumes: ["keys:/data", "./docker/seeds.csv:/etc/coterie/seeds.csv:ro,z"]
    command: ["keygen", "--config", "/etc/coterie/seeds.csv", "--to", "/data"]

  seed1: *seed
  seed2: *seed
  seed3: *seed
  peer1: *peer
  peer2: *peer
  peer3: *peer
  peer4: *peer
  peer5: *peer
  peer6: *peer
  peers: *peer

volumes:
  keys:
