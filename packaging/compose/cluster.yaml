# Three Floe nodes for development. They accept any client, so their ports are published only on the loopback interface.
#
#                     Kafka                 floe command          web console             schema registry
# from the host       127.0.0.1:9092-9094   127.0.0.1:9192-9194   http://127.0.0.1:9392   http://127.0.0.1:9492
# from a container    floe-N:9092           floe-N:9192           http://floe-N:9392      http://floe-N:8081
#
# On the host, the schema registry avoids its usual port 8081, which another registry may use.
name: floe-cluster

x-node: &node
  # `docker build -t floe .` builds the image. It is never pulled, because a registry may have another image of this name.
  image: ${FLOE_IMAGE:-floe}
  pull_policy: never
  command: [serve]
  read_only: true
  restart: unless-stopped
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, floe, node, ready, --local, /var/lib/floe, --timeout, 3s]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 2m

x-settings: &settings
  # The seeds create a cluster only if all three respond with empty volumes, so a lost volume cannot cause a second one.
  FLOE_CLUSTER__SEEDS: 1@floe-1:9292,2@floe-2:9292,3@floe-3:9292
  FLOE_STORAGE__DATA_DIR: /var/lib/floe
  # A quarter of the default size, because all nodes share one disk.
  FLOE_STORAGE__JOURNAL_SIZE: 256 MiB
  FLOE_LISTENERS__KAFKA: 0.0.0.0:9092
  FLOE_LISTENERS__CLIENT: 0.0.0.0:9192
  FLOE_LISTENERS__PEER: 0.0.0.0:9292
  FLOE_LISTENERS__HTTP: 0.0.0.0:9392
  FLOE_LISTENERS__SCHEMAS: 0.0.0.0:8081
  FLOE_LISTENERS__HOST__KAFKA: 0.0.0.0:19092
  FLOE_LISTENERS__HOST__CLIENT: 0.0.0.0:19192
  FLOE_HTTP__HOSTS: floe-1,floe-2,floe-3
  FLOE_HTTP__RECORDS: "true"
  FLOE_HTTP__CHANGES: "true"

services:
  floe-1:
    <<: *node
    environment:
      <<: *settings
      FLOE_NODE__ID: "1"
      FLOE_LISTENERS__KAFKA_ADVERTISED: floe-1:9092
      FLOE_LISTENERS__CLIENT_ADVERTISED: floe-1:9192
      FLOE_LISTENERS__PEER_ADVERTISED: floe-1:9292
      FLOE_LISTENERS__HTTP_ADVERTISED: 127.0.0.1:9392
      FLOE_LISTENERS__HOST__KAFKA_ADVERTISED: 127.0.0.1:9092
      FLOE_LISTENERS__HOST__CLIENT_ADVERTISED: 127.0.0.1:9192
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9192:19192
      - 127.0.0.1:9392:9392
      - 127.0.0.1:9492:8081
    volumes:
      - data-1:/var/lib/floe

  floe-2:
    <<: *node
    environment:
      <<: *settings
      FLOE_NODE__ID: "2"
      FLOE_LISTENERS__KAFKA_ADVERTISED: floe-2:9092
      FLOE_LISTENERS__CLIENT_ADVERTISED: floe-2:9192
      FLOE_LISTENERS__PEER_ADVERTISED: floe-2:9292
      FLOE_LISTENERS__HTTP_ADVERTISED: 127.0.0.1:9393
      FLOE_LISTENERS__HOST__KAFKA_ADVERTISED: 127.0.0.1:9093
      FLOE_LISTENERS__HOST__CLIENT_ADVERTISED: 127.0.0.1:9193
    ports:
      - 127.0.0.1:9093:19092
      - 127.0.0.1:9193:19192
      - 127.0.0.1:9393:9392
      - 127.0.0.1:9493:8081
    volumes:
      - data-2:/var/lib/floe

  floe-3:
    <<: *node
    environment:
      <<: *settings
      FLOE_NODE__ID: "3"
      FLOE_LISTENERS__KAFKA_ADVERTISED: floe-3:9092
      FLOE_LISTENERS__CLIENT_ADVERTISED: floe-3:9192
      FLOE_LISTENERS__PEER_ADVERTISED: floe-3:9292
      FLOE_LISTENERS__HTTP_ADVERTISED: 127.0.0.1:9394
      FLOE_LISTENERS__HOST__KAFKA_ADVERTISED: 127.0.0.1:9094
      FLOE_LISTENERS__HOST__CLIENT_ADVERTISED: 127.0.0.1:9194
    ports:
      - 127.0.0.1:9094:19092
      - 127.0.0.1:9194:19192
      - 127.0.0.1:9394:9392
      - 127.0.0.1:9494:8081
    volumes:
      - data-3:/var/lib/floe

  # `docker compose run --rm init` is needed only with FLOE_CLUSTER__BOOTSTRAP: manual. The profile keeps `up` from running it.
  init:
    profiles: [init]
    image: ${FLOE_IMAGE:-floe}
    pull_policy: never
    command: [cluster, init, --if-not-exists, --wait, 2m, --server, "floe-1:9192"]
    read_only: true
    depends_on: [floe-1, floe-2, floe-3]

  # `docker compose --profile apps up` adds the server for phones and browsers, on http://127.0.0.1:9792.
  floe-apps:
    profiles: [apps]
    image: ${FLOE_IMAGE:-floe}
    pull_policy: never
    # The first start generates a signing key, and exposes all topics to all origins. behind_proxy permits plain HTTP.
    command: [apps, serve, --init, --set, "listen=0.0.0.0:9792", --set, behind_proxy=true]
    environment:
      FLOE_SERVER: floe-1:9192,floe-2:9192,floe-3:9192
      FLOE_APPS_CONFIG: /var/lib/floe/apps.toml
    ports:
      - 127.0.0.1:9792:9792
    volumes:
      - floe-apps:/var/lib/floe
    read_only: true
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on: [floe-1, floe-2, floe-3]
    healthcheck:
      test: [CMD, floe, apps, ready]
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 2m

  # `docker compose --profile lake up` adds the exporter, which keeps topics as Iceberg tables in its volume.
  floe-lake:
    profiles: [lake]
    image: ${FLOE_IMAGE:-floe}
    pull_policy: never
    command:
      - lake
      - run
      - --topics=${FLOE_LAKE_TOPICS:-*}
      - &lake-to --to=${FLOE_LAKE_TO:-/var/lib/floe/lake}
      # For a bucket or a catalog, add the file as a secret, and name its path in the container.
      - &lake-config --config=${FLOE_LAKE_CONFIG:-/dev/null}
      # Records appear sooner than with the default of 5 minutes, in smaller files.
      - --interval=${FLOE_LAKE_INTERVAL:-10s}
      - --memory=${FLOE_LAKE_MEMORY:-512MiB}
      - --listen=0.0.0.0:9892
    mem_limit: ${FLOE_LAKE_MEMORY:-512MiB}
    environment:
      FLOE_SERVER: floe-1:9192,floe-2:9192,floe-3:9192
    ports:
      - 127.0.0.1:9892:9892
    volumes:
      - floe-lake:/var/lib/floe
    read_only: true
    restart: unless-stopped
    # The exporter exits if it cannot reach the cluster at its start.
    depends_on:
      floe-1: {condition: service_healthy}
      floe-2: {condition: service_healthy}
      floe-3: {condition: service_healthy}
    healthcheck:
      test: [CMD, floe, lake, status, *lake-to, *lake-config]
      interval: 10s
      timeout: 30s
      retries: 3
      start_period: 2m

volumes:
  data-1:
  data-2:
  data-3:
  floe-apps:
  floe-lake:
