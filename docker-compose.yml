# A demo cluster: three etcd members, three drm nodes, and a websocket feed for the nodes to connect to.
# It needs Docker Compose 2.23.1 or later, for the access file at the end.
#
#	CGO_ENABLED=0 GOOS=linux go build -trimpath -o dist/drm ./cmd/drm
#	docker compose up --build --detach --wait
#
# Create twelve resources and see which nodes hold them. Any node reports on the whole cluster:
#
#	for i in $(seq 12); do docker compose exec -T etcd-1 \
#	    etcdctl put /drm/resources/websocket/ticker-$i '{"url": "ws://feed:8080/ticker-'$i'"}'; done
#	curl http://127.0.0.1:7371/v1/cluster
#	docker compose logs --follow feed
#
# Reading needs no token. Publishing, sending and replaying need a token from the access file at the end:
#
#	curl -H 'Authorization: Bearer only-to-try-things-on' -d hello http://127.0.0.1:7371/v1/resources/websocket/ticker-1/send
#
# To see a failover, remove a node and watch the feed's log. A stopped node hands off its resources. Killing a container
# simulates the loss of a machine, which the other nodes must detect before they take over:
#
#	docker compose stop drm-1
#	docker compose kill drm-2
#
# For production, use TLS to etcd and on drm's port, random tokens, and separate machines for the members and nodes.

x-etcd: &etcd
  image: ${ETCD_IMAGE:-gcr.io/etcd-development/etcd:v3.7.3}
  healthcheck:
    test: ["CMD", "etcdctl", "endpoint", "health"]
    interval: 2s
    timeout: 5s
    retries: 30

x-etcd-environment: &etcd-environment
  ETCD_DATA_DIR: /data
  ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
  ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  ETCD_INITIAL_CLUSTER: etcd-1=http://etcd-1:2380,etcd-2=http://etcd-2:2380,etcd-3=http://etcd-3:2380
  # Without compaction, etcd grows until it rejects writes. drm warns about that.
  ETCD_AUTO_COMPACTION_MODE: periodic
  ETCD_AUTO_COMPACTION_RETENTION: 5m
  ETCD_LOG_LEVEL: warn

x-drm: &drm
  # Without "image", each service gets a tag of its own. Parallel builds of one tag can fail.
  build: .
  depends_on:
    etcd-1: {condition: service_healthy}
    etcd-2: {condition: service_healthy}
    etcd-3: {condition: service_healthy}
  # drm supervises its own child processes, so it needs no init. Handing off resources can take up to DRM_DRAIN_TIMEOUT.
  stop_grace_period: 30s
  restart: on-failure
  # Without a limit, each node sizes its buffers as if it had the machine to itself. Equal values mean no swap.
  mem_limit: 256m
  memswap_limit: 256m
  # drm writes no files, but read_only can't be set: Compose writes the access file into the container.
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  configs: [{source: access, target: /etc/drm/access}]
  healthcheck:
    test: ["CMD", "/drm", "healthcheck", "--ready"]
    interval: 2s
    timeout: 4s
    retries: 30

x-drm-environment: &drm-environment
  DRM_ENDPOINTS: etcd-1:2379,etcd-2:2379,etcd-3:2379
  DRM_DRAIN_TIMEOUT: 20s # less than stop_grace_period
  # The feed is on a private network, which the egress guard blocks by default.
  DRM_EGRESS_ALLOW_PRIVATE: "true"
  DRM_ACCESS_FILE: /etc/drm/access
  # The only directory from which specs can read secrets and certificates.
  DRM_SECRET_DIR: /run/secrets
  # Specs can read every variable of the container, except drm's own. List names or patterns if it gets others.
  DRM_SECRET_ENV: "*"

services:
  etcd-1:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd-1
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-1:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-1:2379
    volumes: ["etcd-1:/data"]
  etcd-2:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd-2
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-2:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-2:2379
    volumes: ["etcd-2:/data"]
  etcd-3:
    <<: *etcd
    environment:
      <<: *etcd-environment
      ETCD_NAME: etcd-3
      ETCD_INITIAL_ADVERTISE_PEER_URLS: http://etcd-3:2380
      ETCD_ADVERTISE_CLIENT_URLS: http://etcd-3:2379
    volumes: ["etcd-3:/data"]

  drm-1:
    <<: *drm
    environment:
      <<: *drm-environment
      DRM_NODE: drm-1
    ports: ["127.0.0.1:7371:7376"]
  drm-2:
    <<: *drm
    environment:
      <<: *drm-environment
      DRM_NODE: drm-2
    ports: ["127.0.0.1:7372:7376"]
  drm-3:
    <<: *drm
    environment:
      <<: *drm-environment
      DRM_NODE: drm-3
    ports: ["127.0.0.1:7373:7376"]

  # The feed sends one message per second on each connection, and logs connects and disconnects.
  feed:
    build: .
    command: ["feed", "--listen", ":8080"]
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck: {disable: true}

volumes:
  etcd-1:
  etcd-2:
  etcd-3:

configs:
  # Permissions for the HTTP API. Nodes use the last line to forward messages to each other. See docs/security.md.
  access:
    content: |
      anonymous read
      demo read,publish,operate ${DEMO_TOKEN:-only-to-try-things-on}
      nodes operate ${NODES_TOKEN:-only-for-nodes-to-try}
