# Builds Floe from this checkout and runs it. docs/deploy/compose.md has the details.
#
#   docker compose up         one node: Kafka on 127.0.0.1:9092, and the web console on http://127.0.0.1:9392
#   docker compose up demo    the delivery demo, with its map on http://127.0.0.1:9390
#
# The default build is quick but not optimized. For measurements, set FLOE_BUILD_PROFILE=release.
name: floe-source

x-from-source: &from-source
  # The image is never pulled, and never older than the source.
  pull_policy: build
  build:
    context: .
    args:
      PROFILE: ${FLOE_BUILD_PROFILE:-dev}

services:
  floe:
    <<: *from-source
    image: floe:${FLOE_BUILD_PROFILE:-dev}
    extends:
      file: packaging/compose/single.yaml
      service: floe

  # `docker compose --profile apps up` adds the server for phones and browsers. It uses the image that the node's service builds.
  floe-apps:
    image: floe:${FLOE_BUILD_PROFILE:-dev}
    extends:
      file: packaging/compose/single.yaml
      service: floe-apps

  # `docker compose --profile lake up` adds the exporter, which keeps topics as Iceberg tables. It uses the same image.
  floe-lake:
    image: floe:${FLOE_BUILD_PROFILE:-dev}
    extends:
      file: packaging/compose/single.yaml
      service: floe-lake

  demo:
    <<: *from-source
    # Compose builds services in parallel, and two exports of one tag can fail. The layers are shared.
    image: floe:${FLOE_BUILD_PROFILE:-dev}-demo
    profiles: [demo]
    command: [demo, --map, "0.0.0.0:9390", --console, "0.0.0.0:9395"]
    ports:
      - 127.0.0.1:9390-9391:9390-9391
      - 127.0.0.1:9395-9397:9395-9397
    # An init process reaps the nodes that the demo kills.
    init: true
    # The demo verifies its results when it stops.
    stop_grace_period: 1m

volumes:
  data:
  floe-apps:
  floe-lake:
