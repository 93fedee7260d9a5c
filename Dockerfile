# Builds Floe's image from source, for the architecture of the engine:  docker build -t floe .
#
# The steps are Python programs and not shell scripts, because those would fail in a checkout with Windows line endings.

# A Debian or Ubuntu image with Rust, a C compiler, Python 3 and ca-certificates. It also supplies the image's C library.
ARG RUST_IMAGE=docker.io/library/rust:1.100-bookworm

FROM ${RUST_IMAGE} AS skeleton
WORKDIR /floe
COPY . .
RUN python3 packaging/image/skeleton.py /skeleton

FROM ${RUST_IMAGE} AS build
WORKDIR /floe
ENV CARGO_INCREMENTAL=0

# The skeleton has none of Floe's code, so the dependencies stay cached until a manifest changes.
COPY .cargo .cargo
COPY --from=skeleton /skeleton .
RUN cargo fetch --locked
# The Cargo profile: `dev` compiles much sooner, and `release` runs much faster.
ARG PROFILE=release
RUN cargo build --locked --profile "$PROFILE" --bin floe

# Copied files keep their modification times, so without `touch` Cargo would keep the skeleton's empty program.
COPY crates crates
COPY jepsen-like jepsen-like
RUN find crates jepsen-like -name '*.rs' -exec touch {} + \
 && cargo build --locked --profile "$PROFILE" --bin floe \
 && strip --strip-debug -o floe target/*/floe

COPY LICENSE CHANGELOG.md ./
COPY packaging packaging
RUN python3 -X utf8 packaging/notices.py >notices \
 && python3 packaging/image/root.py ./floe notices /image \
 && chown 10001:0 /image/var/lib/floe

FROM scratch
COPY --from=build /image /
LABEL org.opencontainers.image.title="Floe" \
      org.opencontainers.image.description="A Kafka-compatible, Raft-replicated event-streaming broker" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="0.1.3"
ENV PATH=/usr/bin
USER 10001:10001
WORKDIR /var/lib/floe
VOLUME /var/lib/floe
EXPOSE 9092/tcp 9192/tcp 9392/tcp
HEALTHCHECK --interval=5s --timeout=5s --start-period=120s CMD ["/usr/bin/floe", "health-check"]
ENTRYPOINT ["/usr/bin/floe"]
CMD ["serve", "--config", "/etc/floe/floe.toml"]
