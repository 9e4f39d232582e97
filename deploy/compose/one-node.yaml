# A single process. docs/reference/serve.md says how to start it.
name: bourse

services:
  bourse:
    build: {context: ../.., dockerfile: deploy/Containerfile}
    command: [bourse, serve]
    environment:
      BOURSE_SECRET: ${BOURSE_SECRET:?set it in .env to the output of openssl rand -hex 32}
      BOURSE_LOGIN: ${BOURSE_LOGIN:?set it in .env to USER:PASSWORD for the web UI}
      BOURSE_LISTEN: ":7001"
      BOURSE_PROBES: ":8081"
      # The web UI has no TLS, so its port is published only on the host's loopback.
      BOURSE_HTTP: ":8080"
      BOURSE_INSECURE_HTTP: "true"
      # To back up to a bucket, add -offsite to the command and the AWS variables here; see docs/topics/bucket.md.
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:8080:8080", "127.0.0.1:8081:8081"]
    volumes: ["data:/data", "backups:/backups"]
    healthcheck: {test: [CMD, bourse, probe], interval: 5s}
    restart: unless-stopped
    stop_grace_period: 1m
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

volumes:
  data:
  backups:
