# syntax=docker/dockerfile:1

# Image for the daemon, with Python, Node and git for its agents, and a non-root user. Build and run it from the
# repository root:
#
#   docker build --tag anthill --file config/container/Dockerfile .
#   docker run --detach --name anthill --network host --read-only --tmpfs /tmp:exec --cap-drop ALL --memory 2g \
#       --stop-timeout 240 --volume anthill:/data anthill
#   docker exec anthill anthill key create ci --role developer --tenant web
#
# By default the daemon listens only on loopback, so the container uses the host network. Set ANTHILL_CONFIG to
# load a configuration file. Pass a provider's API key as a file: `--env ANTHROPIC_API_KEY_FILE=/run/secrets/anthropic`.
#
# The first admin key is written to /data/admin.key. To supply it as a secret instead, use
# `--env ANTHILL_ADMIN_KEY_FILE=/run/secrets/admin`, with file mode 400 or 440. Create the key with
# `anthill key create first --role admin --data-dir "$(mktemp -d)"`.
#
# The bundles in config/container/bundles are copied to /srv/bundles, and the packages of their MCP servers are
# installed. See docs/operations/deploy.md.

FROM rust:1.100.1-slim-trixie AS build
WORKDIR /build
COPY . .
# The image is built without .git: pass `--build-arg ANTHILL_COMMIT=$(git rev-parse HEAD)` to have `--version` name the commit.
ARG ANTHILL_COMMIT
# The Cargo profile: `release` or `dist`.
ARG PROFILE=release
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/build/target \
    cargo build --locked --profile "$PROFILE" --package anthill --bin anthill \
    && cp "target/$PROFILE/anthill" /usr/local/bin/

FROM node:26-trixie-slim
# The image tag above also determines the versions of these packages.
# hadolint ignore=DL3008
RUN apt-get update \
    && apt-get install --yes --no-install-recommends \
        ca-certificates curl git jq python3 python3-venv tini \
    && rm -rf /var/lib/apt/lists/* \
    && groupadd --gid 65532 anthill \
    && useradd --uid 65532 --gid 65532 --home-dir /nonexistent --no-log-init anthill \
    && install --directory --mode 700 --owner 65532 --group 65532 /data
COPY --from=build /usr/local/bin/anthill /usr/local/bin/
# MCP packages are installed below this directory, which the daemon only reads.
ENV XDG_DATA_HOME=/usr/local/share
COPY config/container/bundles /srv/bundles
RUN for bundle in /srv/bundles/*/; do \
        if [ -f "$bundle.mcp.json" ]; then anthill bundle install "$bundle" || exit 1; fi; \
    done \
    && chmod -R a+rX /srv/bundles \
    && rm -rf /root/.npm /root/.cache
# A numeric ID lets the container runtime verify that the user is not root.
USER 65532:65532
ENV ANTHILL_DATA_DIR=/data
VOLUME /data
# The first start after an upgrade may rebuild the tables of all jobs.
HEALTHCHECK --start-period=10m CMD ["anthill", "doctor", "--server"]
# tini runs as PID 1 to forward signals and reap orphaned processes.
ENTRYPOINT ["tini", "--", "anthill"]
CMD ["serve"]
