# One node with all roles, logins, the console and daily backups. See docs/operations/containers.md.
# No image is published yet: load the archive that deploy/release writes.
#   (umask 077; echo "DIWAN_JOB_TOKEN=$(openssl rand -hex 32)" > .env)
#   docker compose up --detach --wait diwan
#   docker compose exec diwan /diwan user put admin --role admin
name: diwan

x-container: &container
  image: ${DIWAN_IMAGE:-diwan:0.4.0}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  diwan:
    <<: *container
    restart: unless-stopped
    # Keep this longer than limits.stop_ms.
    stop_grace_period: 30s
    depends_on:
      certificate: { condition: service_completed_successfully }
    environment:
      DIWAN__BIND: 0.0.0.0
      DIWAN__ADVERTISE: ${DIWAN_ADVERTISE:-localhost}
      # A single node has no peers, so its node port stays private and needs no cluster token.
      DIWAN__LISTEN: 127.0.0.1:8701
      # Some protocols have no login. Narrow this to the networks of your clients.
      DIWAN__SECURITY__ALLOW: ${DIWAN_ALLOW:-10.0.0.0/8,172.16.0.0/12,192.168.0.0/16,fc00::/7}
      DIWAN__JOB__ACCESS_TOKEN: ${DIWAN_JOB_TOKEN:?set it to the access token for XXL-JOB executors}
      DIWAN__CONSOLE__LISTEN: 0.0.0.0:8443
      DIWAN__CONSOLE__CERTIFICATE: /certs/${DIWAN_ADVERTISE:-localhost}.pem
      DIWAN__CONSOLE__KEY: /certs/${DIWAN_ADVERTISE:-localhost}.key
      DIWAN__BACKUP__DESTINATION: /backups
      DIWAN__BACKUP__INTERVAL_MINUTES: 1440
      DIWAN__BACKUP__KEEP: 7
    volumes:
      - data:/data
      - backups:/backups
      - certs:/certs:ro
    healthcheck:
      test: [CMD, /diwan, status, --check]
      interval: 10s
      start_period: 10m
    # If you change an outer port, list it in DIWAN__PUBLISHED_PORTS.
    ports:
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8443:8443 # console
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8791:8791 # probes and the node's metrics
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8848:8848 # Nacos, HTTP
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9848:9848 # Nacos, gRPC
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8080:8080 # Apollo and XXL-JOB
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9600:9600 # SOFARegistry
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9603:9603 # SOFARegistry, server list
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9615:9615 # SOFARegistry, meta API
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8091:8091 # Seata
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:7091:7091 # Seata, HTTP
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8792:8792 # sagas
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9876:9876 # RocketMQ, name server
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:10911:10911 # RocketMQ, broker
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8081:8081 # RocketMQ, gRPC
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:18730:18730 # Sentinel, tokens
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:8719:8719 # Sentinel, commands; needs DIWAN__QUOTA__OPEN
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:4317:4317 # OTLP, gRPC
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:4318:4318 # OTLP, HTTP
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9411:9411 # Zipkin
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:16686:16686 # Jaeger
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:7200:7200 # SOFALookout
      - ${DIWAN_PUBLISH_IP:-127.0.0.1}:9090:9090 # Prometheus

  # Issues the console's certificate from a private authority, and exits.
  certificate:
    <<: *container
    command: [cert, dev, "${DIWAN_ADVERTISE:-localhost}", --dir, /data]
    network_mode: none
    volumes:
      # A new volume at /data belongs to the node's user.
      - certs:/data

volumes:
  data:
  backups:
  certs:
