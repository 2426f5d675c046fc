# Three coordinators, three brokers and a schema registry on one machine, without any security:
#   docker compose --file deploy/docker/compose.yaml up --build --wait
# Clients in other containers of this network begin at coordinator-1:7101, those on the machine at localhost:7101.
# Kafka clients begin at broker-1:29092 and localhost:9092. The registry is at registry:8081 and localhost:8081.
name: streamkeep

x-server: &server
  image: streamkeep:0.9.0
  build: {context: ../.., dockerfile: deploy/docker/Dockerfile}
  read_only: true
  tmpfs: [/tmp]
  restart: unless-stopped

x-coordinator: &coordinator
  <<: *server
  command: [coordinator, --authentication, anonymous, --initial-members, "1@coordinator-1:7101,2@coordinator-2:7101,3@coordinator-3:7101"]
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, streamctl, quorum, status, --bootstrap, "localhost:7101"]
    interval: 5s
    timeout: 10s
    start_period: 60s
    start_interval: 1s

x-broker: &broker
  <<: *server
  command: [broker, --authentication, anonymous, --coordinators, "coordinator-1:7101,coordinator-2:7101,coordinator-3:7101"]
  stop_grace_period: 60s
  # The same question as Kubernetes' readiness probe.
  healthcheck:
    test:
    - CMD
    - python
    - -c
    - |
      import sys, grpc
      from grpc_health.v1 import health_pb2, health_pb2_grpc
      check = health_pb2_grpc.HealthStub(grpc.insecure_channel("127.0.0.1:7201")).Check
      answer = check(health_pb2.HealthCheckRequest(service="ready"), timeout=5)
      sys.exit(answer.status != answer.SERVING)
    interval: 10s
    timeout: 10s
    start_period: 60s
    start_interval: 1s

x-kafka: &kafka
  STREAMKEEP_BROKER_KAFKA_AUTO_CREATE_TOPICS: "on"
  STREAMKEEP_BROKER_LISTENERS_KAFKA_PROTOCOL: kafka
  STREAMKEEP_BROKER_LISTENERS_KAFKA_LISTEN: 0.0.0.0:29092
  STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_PROTOCOL: kafka

services:
  coordinator-1:
    <<: *coordinator
    environment:
      STREAMKEEP_COORDINATOR_ID: 1
      STREAMKEEP_COORDINATOR_ADVERTISED: coordinator-1:7101
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_LISTEN: 0.0.0.0:7111
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_ADVERTISED: localhost:7111
    ports: ["127.0.0.1:7101:7111", "127.0.0.1:7111:7111"]
    volumes: [coordinator-1:/data]
  coordinator-2:
    <<: *coordinator
    environment:
      STREAMKEEP_COORDINATOR_ID: 2
      STREAMKEEP_COORDINATOR_ADVERTISED: coordinator-2:7101
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_LISTEN: 0.0.0.0:7112
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_ADVERTISED: localhost:7112
    ports: ["127.0.0.1:7112:7112"]
    volumes: [coordinator-2:/data]
  coordinator-3:
    <<: *coordinator
    environment:
      STREAMKEEP_COORDINATOR_ID: 3
      STREAMKEEP_COORDINATOR_ADVERTISED: coordinator-3:7101
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_LISTEN: 0.0.0.0:7113
      STREAMKEEP_COORDINATOR_LISTENERS_HOST_ADVERTISED: localhost:7113
    ports: ["127.0.0.1:7113:7113"]
    volumes: [coordinator-3:/data]
  broker-1:
    <<: *broker
    environment:
      <<: *kafka
      STREAMKEEP_BROKER_ID: 1
      STREAMKEEP_BROKER_ADVERTISED: broker-1:7201
      STREAMKEEP_BROKER_LISTENERS_HOST_LISTEN: 0.0.0.0:7211
      STREAMKEEP_BROKER_LISTENERS_HOST_ADVERTISED: localhost:7211
      STREAMKEEP_BROKER_LISTENERS_HOST_RECORD_PORT: 7212
      STREAMKEEP_BROKER_LISTENERS_KAFKA_ADVERTISED: broker-1:29092
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_LISTEN: 0.0.0.0:9092
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_ADVERTISED: 127.0.0.1:9092
    ports: ["127.0.0.1:7211:7211", "127.0.0.1:7212:7212", "127.0.0.1:9092:9092"]
    volumes: [broker-1:/data]
  broker-2:
    <<: *broker
    environment:
      <<: *kafka
      STREAMKEEP_BROKER_ID: 2
      STREAMKEEP_BROKER_ADVERTISED: broker-2:7201
      STREAMKEEP_BROKER_LISTENERS_HOST_LISTEN: 0.0.0.0:7221
      STREAMKEEP_BROKER_LISTENERS_HOST_ADVERTISED: localhost:7221
      STREAMKEEP_BROKER_LISTENERS_HOST_RECORD_PORT: 7222
      STREAMKEEP_BROKER_LISTENERS_KAFKA_ADVERTISED: broker-2:29092
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_LISTEN: 0.0.0.0:9093
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_ADVERTISED: 127.0.0.1:9093
    ports: ["127.0.0.1:7221:7221", "127.0.0.1:7222:7222", "127.0.0.1:9093:9093"]
    volumes: [broker-2:/data]
  broker-3:
    <<: *broker
    environment:
      <<: *kafka
      STREAMKEEP_BROKER_ID: 3
      STREAMKEEP_BROKER_ADVERTISED: broker-3:7201
      STREAMKEEP_BROKER_LISTENERS_HOST_LISTEN: 0.0.0.0:7231
      STREAMKEEP_BROKER_LISTENERS_HOST_ADVERTISED: localhost:7231
      STREAMKEEP_BROKER_LISTENERS_HOST_RECORD_PORT: 7232
      STREAMKEEP_BROKER_LISTENERS_KAFKA_ADVERTISED: broker-3:29092
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_LISTEN: 0.0.0.0:9094
      STREAMKEEP_BROKER_LISTENERS_KAFKAHOST_ADVERTISED: 127.0.0.1:9094
    ports: ["127.0.0.1:7231:7231", "127.0.0.1:7232:7232", "127.0.0.1:9094:9094"]
    volumes: [broker-3:/data]
  registry:
    <<: *server
    command: [registry, run, --listen, "0.0.0.0:8081", --insecure, --bootstrap, "coordinator-1:7101,coordinator-2:7101,coordinator-3:7101"]
    # It creates its topic at once, and that needs all brokers to get three replicas.
    depends_on:
      broker-1: {condition: service_healthy}
      broker-2: {condition: service_healthy}
      broker-3: {condition: service_healthy}
    healthcheck:
      test: [CMD, python, -c, "import urllib.request; urllib.request.urlopen('http://127.0.0.1:8081/', timeout=5)"]
      interval: 10s
      timeout: 10s
      start_period: 60s
      start_interval: 1s
    ports: ["127.0.0.1:8081:8081"]

volumes:
  coordinator-1:
  coordinator-2:
  coordinator-3:
  broker-1:
  broker-2:
  broker-3:
