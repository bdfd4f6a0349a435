# Three consumers, each with its own sidecar. The sidecars act as one coordinator. See README.md.
#
# After a reboot the containers can start in any order. They use "restart: always" because, after the Docker Engine is
# killed, some versions treat its containers as stopped manually, and "unless-stopped" would leave them down.

x-sidecar: &sidecar
  image: offset-sidecar
  pull_policy: never # built by sidecar-1
  command:
    - run
    - --upstream=kafka:9092
    - --listen=0.0.0.0:19092 # clients run in other containers; each service sets its advertised name below
    - --cluster=shop
    - --join=sidecar-1,sidecar-2,sidecar-3
    - --bootstrap-arbiter=upstream
    - --auto-recover
    - --gossip=0.0.0.0:7946
    - --peer=0.0.0.0:7947
    - --http=0.0.0.0:19090
  environment: &environment
    OFFSET_SIDECAR_JOIN_TOKEN: ${JOIN_TOKEN:?set it to a random secret in .env, see README.md}
    OTEL_EXPORTER_OTLP_ENDPOINT: http://collector:4318
  stop_grace_period: 30s # longer than --max-drain (25s), so that consumers can commit and leave
  restart: always

x-consumer: &consumer
  image: edenhill/kcat:1.7.1
  entrypoint: [kcat, -E, -q, -u, -f, "partition %p offset %o: %s\n", -X, auto.offset.reset=earliest, -X, session.timeout.ms=6000]
  restart: always

services:
  sidecar-1:
    <<: *sidecar
    build: ../..
    environment: {<<: *environment, OFFSET_SIDECAR_ADVERTISE_CLIENTS: sidecar-1}
    volumes: ["offsets-1:/data"]
  sidecar-2:
    <<: *sidecar
    environment: {<<: *environment, OFFSET_SIDECAR_ADVERTISE_CLIENTS: sidecar-2}
    volumes: ["offsets-2:/data"]
  sidecar-3:
    <<: *sidecar
    environment: {<<: *environment, OFFSET_SIDECAR_ADVERTISE_CLIENTS: sidecar-3}
    volumes: ["offsets-3:/data"]

  consumer-1:
    <<: *consumer
    command: [-b, "sidecar-1:19092", -G, billing, orders]
    depends_on: {sidecar-1: {condition: service_healthy}}
  consumer-2:
    <<: *consumer
    command: [-b, "sidecar-2:19092", -G, billing, orders]
    depends_on: {sidecar-2: {condition: service_healthy}}
  consumer-3:
    <<: *consumer
    command: [-b, "sidecar-3:19092", -G, billing, orders]
    depends_on: {sidecar-3: {condition: service_healthy}}

  producer: # one order per second
    image: edenhill/kcat:1.7.1
    entrypoint: [sh, -c, "while sleep 1; do date +'order of %T' | kcat -P -b kafka:9092 -t orders; done"]
    init: true
    restart: always

  kafka:
    image: apache/kafka:4.4.0
    restart: always
    environment:
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_NUM_PARTITIONS: 6

  collector: # logs traces and forwards them to Jaeger
    image: otel/opentelemetry-collector:0.159.0
    restart: always
    command: [--config=/etc/collector.yaml, --config=/etc/to-jaeger.yaml]
    volumes: ["./collector.yaml:/etc/collector.yaml:ro", "./to-jaeger.yaml:/etc/to-jaeger.yaml:ro"]

  jaeger: # trace viewer: http://localhost:16686
    image: jaegertracing/jaeger:2.19.0
    restart: always
    ports: ["127.0.0.1:16686:16686"]

  prometheus: # http://localhost:9090
    image: prom/prometheus:v3.5.0
    restart: always
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./prometheus.yaml:/etc/prometheus/prometheus.yml:ro", "../prometheus/alerts.yaml:/etc/prometheus/alerts.yaml:ro"]

  grafana: # http://localhost:3000
    image: grafana/grafana:13.2.1
    restart: always
    ports: ["127.0.0.1:3000:3000"]
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true", GF_AUTH_ANONYMOUS_ORG_ROLE: Admin, GF_AUTH_DISABLE_LOGIN_FORM: "true"}
    volumes: ["./grafana:/etc/grafana/provisioning:ro", "../grafana/dashboard.json:/var/lib/grafana/dashboards/offset-sidecar.json:ro"]

volumes:
  offsets-1:
  offsets-2:
  offsets-3:
