# A cluster of three nodes on one host. docs/reference/serve.md says how to start it.
# It survives the loss of a container or a volume, but not of the host.
name: bourse

x-environment: &environment
  BOURSE_SECRET: ${BOURSE_SECRET:?set it in .env to the output of openssl rand -hex 32}
  BOURSE_LOGIN: ${BOURSE_LOGIN:?set it in .env to USER:PASSWORD for the web UI}
  BOURSE_JOIN: node1:7000,node2:7000,node3:7000
  BOURSE_EXPECT: "3"
  BOURSE_LISTEN: ":7001"
  BOURSE_PROBES: ":8081"
  # The web UI has no TLS, so its port is published only on the host's loopback.
  BOURSE_HTTP: ":8080"
  BOURSE_INSECURE_HTTP: "true"

x-node: &node
  build: {context: ../.., dockerfile: deploy/Containerfile}
  command: [bourse-node, serve]
  healthcheck: {test: [CMD, bourse-node, probe], interval: 5s}
  restart: unless-stopped
  stop_grace_period: 1m
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  node1:
    <<: *node
    environment: {<<: *environment, BOURSE_NAME: node1}
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:8080:8080", "127.0.0.1:8081:8081"]
    volumes: ["data1:/data", "backups:/backups"]
  node2:
    <<: *node
    environment: {<<: *environment, BOURSE_NAME: node2}
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:8082:8081"]
    volumes: ["data2:/data", "backups:/backups"]
  node3:
    <<: *node
    environment: {<<: *environment, BOURSE_NAME: node3}
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:8083:8081"]
    volumes: ["data3:/data", "backups:/backups"]

volumes:
  data1:
  data2:
  data3:
  backups:
