# One Floe node for development. It accepts any client, so its ports are published only on the loopback interface.
#
#                     Kafka            floe command     web console             schema registry
# from the host       127.0.0.1:9092   127.0.0.1:9192   http://127.0.0.1:9392   http://127.0.0.1:9492
# from a container    floe:9092        floe:9192        http://floe:9392        http://floe:8081
#
# On the host, the schema registry avoids its usual port 8081, which another registry may use.
name: floe

services:
  floe:
    # `docker build -t floe .` builds the image. It is never pulled, because a registry may have another image of this name.
    image: ${FLOE_IMAGE:-floe}
    pull_policy: never
    command: [serve]
    environment:
      FLOE_STORAGE__DATA_DIR: /var/lib/floe
      FLOE_LISTENERS__KAFKA: 0.0.0.0:9092
      FLOE_LISTENERS__KAFKA_ADVERTISED: floe:9092
      FLOE_LISTENERS__CLIENT: 0.0.0.0:9192
      FLOE_LISTENERS__CLIENT_ADVERTISED: floe:9192
      FLOE_LISTENERS__HOST__KAFKA: 0.0.0.0:19092
      FLOE_LISTENERS__HOST__KAFKA_ADVERTISED: 127.0.0.1:9092
      FLOE_LISTENERS__HOST__CLIENT: 0.0.0.0:19192
      FLOE_LISTENERS__HOST__CLIENT_ADVERTISED: 127.0.0.1:9192
      FLOE_LISTENERS__HTTP: 0.0.0.0:9392
      FLOE_LISTENERS__HTTP_ADVERTISED: 127.0.0.1:9392
      FLOE_LISTENERS__SCHEMAS: 0.0.0.0:8081
      FLOE_HTTP__HOSTS: floe
      FLOE_HTTP__RECORDS: "true"
      FLOE_HTTP__CHANGES: "true"
    ports:
      - 127.0.0.1:9092:19092
      - 127.0.0.1:9192:19192
      - 127.0.0.1:9392:9392
      - 127.0.0.1:9492:8081
    volumes:
      - data:/var/lib/floe
    read_only: true
    restart: unless-stopped
    stop_grace_period: 30s
    healthcheck:
      test: [CMD, floe, node, ready, --local, /var/lib/floe, --timeout, 3s]
      interval: 5s
      timeout: 5s
      retries: 3
      start_period: 2m

  # `docker compose --profile apps up` adds the server for phones and browsers, on http://127.0.0.1:9792.
  floe-apps:
    profiles: [apps]
    image: ${FLOE_IMAGE:-floe}
    pull_policy: never
    # The first start generates a signing key, and exposes all topics to all origins. behind_proxy permits plain HTTP.
    command: [apps, serve, --init, --set, "listen=0.0.0.0:9792", --set, behind_proxy=true]
    environment:
      FLOE_SERVER: floe:9192
      FLOE_APPS_CONFIG: /var/lib/floe/apps.toml
    ports:
      - 127.0.0.1:9792:9792
    volumes:
      - floe-apps:/var/lib/floe
    read_only: true
    restart: unless-stopped
    stop_grace_period: 30s
    depends_on: [floe]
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
      FLOE_SERVER: floe:9192
    ports:
      - 127.0.0.1:9892:9892
    volumes:
      - floe-lake:/var/lib/floe
    read_only: true
    restart: unless-stopped
    # The exporter exits if it cannot reach the cluster at its start.
    depends_on:
      floe: {condition: service_healthy}
    healthcheck:
      test: [CMD, floe, lake, status, *lake-to, *lake-config]
      interval: 10s
      timeout: 30s
      retries: 3
      start_period: 2m

volumes:
  data:
  floe-apps:
  floe-lake:
