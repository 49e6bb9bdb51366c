# Adds three web servers and a load balancer to the demo. HAProxy finds the web servers through the seeds' DNS.
#   Start it:        docker compose -f docker-compose.yml -f docker/discovery.yml up -d --build
#   Send a request:  curl localhost:8000
#   Kill a backend:  docker kill web2

x-seed: &seed
  environment:
    COTERIE_DNS: 0.0.0.0:8600

# Each backend is a peer that runs BusyBox's web server as its child.
x-web: &web
  image: coterie:demo
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  volumes: ["/data", "./logs:/logs:z", "./docker/seeds.csv:/etc/coterie/seeds.csv:ro,z", "site:/site:ro"]
  networks: [coterie]
  depends_on:
    site: { condition: service_completed_successfully }
    seed1: { condition: service_started }
    seed2: { condition: service_started }
    seed3: { condition: service_started }
  environment:
    COTERIE_CONFIG: /etc/coterie/seeds.csv
    COTERIE_LOG_FILE: /logs/outputfile_peer_{port}.txt
    COTERIE_LOG_MODE: "644"
    COTERIE_SERVICE: web:8000
    COTERIE_HEALTH_CHECK: http:/

services:
  seed1: *seed
  seed2: *seed
  seed3: *seed

  # Copies a static BusyBox into a volume, because the Coterie image has no web server. Also writes each backend's page.
  site:
    image: ${BUSYBOX_IMAGE:-docker.io/library/busybox:1.36-musl}
    network_mode: none
    volumes: ["site:/site"]
    command:
      - sh
      - -ec
      - |
        cp -f /bin/busybox /site/
        for name in web1 web2 web3; do
          mkdir -p /site/$$name
          echo "Hello from $$name" >/site/$$name/index.html
        done

  web1:
    <<: *web
    container_name: web1
    command: peer auto 6201 --tag name=web1 -- /site/busybox httpd -f -p 8000 -h /site/web1
  web2:
    <<: *web
    container_name: web2
    command: peer auto 6202 --tag name=web2 -- /site/busybox httpd -f -p 8000 -h /site/web2
  web3:
    <<: *web
    container_name: web3
    command: peer auto 6203 --tag name=web3 -- /site/busybox httpd -f -p 8000 -h /site/web3

  balancer:
    image: ${HAPROXY_IMAGE:-docker.io/library/haproxy:3.0-alpine}
    container_name: balancer
    command: ["haproxy", "-W", "-db", "-f", "/etc/haproxy.cfg"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    environment:
      COTERIE_NET: ${COTERIE_NET:-10.213.77}
    volumes: ["./docker/haproxy.cfg:/etc/haproxy.cfg:ro,z"]
    networks: [coterie]
    ports: ["127.0.0.1:${COTERIE_WEB_PORT:-8000}:8000"]

volumes:
  site:
