# One gateway in a container. docs/container.md says how to get the image, and how to add a user.
#
#   GATEWAY_HOST=gateway.local docker compose up -d
#   GATEWAY_HOST=gateway.local docker compose --profile monitoring up -d
#
# GATEWAY_HOST is the name or address by which Kafka clients reach this machine. It may also stand
# in a file .env in this folder. Without it, they are sent to the container's own address, which
# only the other containers and a Linux host can reach.
name: edge-broker

x-confined: &confined
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Docker keeps all output by default, which would fill a card.
  logging: { driver: json-file, options: { max-size: 10m } }

services:
  edge-broker:
    <<: *confined
    image: edge-broker
    pull_policy: never
    container_name: edge-broker
    read_only: true
    environment:
      EDGE_BROKER_KAFKA__LISTENER__ADVERTISED: "${GATEWAY_HOST:+${GATEWAY_HOST:-}:9092}"
      # A browser may ask for the dashboard by this name.
      EDGE_BROKER_ADMIN__HOSTS: "${GATEWAY_HOST:-localhost}"
    networks:
      default:
        # Kafka clients in other containers are sent to this name, too, so it has to resolve there.
        aliases: ["${GATEWAY_HOST:-edge-broker}"]
    ports:
      - "1883:1883"
      - "9092:9092"
      # The overview and the metrics need no login, so they are for this machine only.
      - "127.0.0.1:9883:9883"
    volumes:
      - data:/data
      # A folder with edge-broker.toml and the files that it names:
      # - ./config:/etc/edge-broker:ro

  prometheus:
    <<: *confined
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    read_only: true
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./monitoring/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    <<: *confined
    profiles: [monitoring]
    image: grafana/grafana:12.0.2
    depends_on: [prometheus]
    environment:
      # There is no default password: visitors may look, and there is no administrator.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./monitoring/grafana/provisioning:/etc/grafana/provisioning:ro
      - ./monitoring/grafana/dashboards:/etc/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  data:
  prometheus:
  grafana:
