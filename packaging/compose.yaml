# Three OnceMQ nodes on one machine, without TLS or logins. See docs/deploy.md.
#
#   docker compose -f packaging/compose.yaml up --build --wait
#
# Kafka clients on the host      127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094
# Kafka clients in containers    node1:19092,node2:19092,node3:19092
# Console, HTTP API and metrics  http://localhost:9644, and ports 9645 and 9646
name: oncemq

x-node: &node
  # The image has no name, so that each service builds its own and none is pulled.
  build:
    context: ..
    dockerfile: packaging/Containerfile
  restart: unless-stopped
  # A node transfers its leaderships and completes its requests before it exits.
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # A node is healthy while it is ready, which needs a majority. Podman drops the image's own check.
  healthcheck:
    test: [CMD, /oncemq, health]
    interval: 5s
    timeout: 5s
    start_period: 5m

x-environment: &environment
  ONCEMQ_DATA: /data
  ONCEMQ_LISTEN: 0.0.0.0:19092
  ONCEMQ_PEER_LISTEN: 0.0.0.0:9192
  ONCEMQ_FOUNDERS: node1:9192,node2:9192,node3:9192
  # An empty volume replaces the lost one, and never becomes a second cluster, because each node
  # remembers the cluster's ID in another volume. `docker compose down --volumes` starts over.
  ONCEMQ_JOIN: node1:9192,node2:9192,node3:9192
  # There is no login and no cluster secret, so the ports are published only on 127.0.0.1.
  ONCEMQ_ALLOW_ANONYMOUS: "true"
  ONCEMQ_HTTP: 0.0.0.0:9644
  # Connections to a published port do not arrive on the container's loopback interface. This lets
  # everyone who reaches the port read and change all data, so publish it only on 127.0.0.1.
  ONCEMQ_HTTP_ALLOW_ANONYMOUS: "true"
  # For `docker compose exec node1 /oncemq ...`.
  ONCEMQ_BOOTSTRAP: 127.0.0.1:19092

services:
  node1:
    <<: *node
    environment:
      <<: *environment
      ONCEMQ_ADVERTISE: node1:19092
      ONCEMQ_PEER_ADVERTISE: node1:9192
      ONCEMQ_CLUSTER_ID_FILE: /cluster-id/node1
      ONCEMQ_LISTENER_HOST_LISTEN: 0.0.0.0:9092
      ONCEMQ_LISTENER_HOST_ADVERTISE: 127.0.0.1:9092
    ports: ["127.0.0.1:9092:9092", "127.0.0.1:9644:9644"]
    volumes: ["node1:/data", "cluster-id:/cluster-id"]

  node2:
    <<: *node
    environment:
      <<: *environment
      ONCEMQ_ADVERTISE: node2:19092
      ONCEMQ_PEER_ADVERTISE: node2:9192
      ONCEMQ_CLUSTER_ID_FILE: /cluster-id/node2
      ONCEMQ_LISTENER_HOST_LISTEN: 0.0.0.0:9093
      ONCEMQ_LISTENER_HOST_ADVERTISE: 127.0.0.1:9093
    ports: ["127.0.0.1:9093:9093", "127.0.0.1:9645:9644"]
    volumes: ["node2:/data", "cluster-id:/cluster-id"]

  node3:
    <<: *node
    environment:
      <<: *environment
      ONCEMQ_ADVERTISE: node3:19092
      ONCEMQ_PEER_ADVERTISE: node3:9192
      ONCEMQ_CLUSTER_ID_FILE: /cluster-id/node3
      ONCEMQ_LISTENER_HOST_LISTEN: 0.0.0.0:9094
      ONCEMQ_LISTENER_HOST_ADVERTISE: 127.0.0.1:9094
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9646:9644"]
    volumes: ["node3:/data", "cluster-id:/cluster-id"]

volumes:
  cluster-id:
  node1:
  node2:
  node3:
