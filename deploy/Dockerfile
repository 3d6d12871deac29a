# A tailrace node: the executable on Debian. It runs as user 1000, and writes only to /data. docs/reference/production.md has the details.
#
#   docker build -f deploy/Dockerfile -t tailrace .
#   docker run --read-only --cap-drop ALL --stop-timeout 30 -p 127.0.0.1:8400:8400 -v tailrace:/data tailrace
#
# Bun cross-compiles, so this stage needs no emulation.
FROM --platform=$BUILDPLATFORM oven/bun:1.5.0-slim AS build
WORKDIR /app
COPY package.json package-lock.json ./
COPY scripts/keep-console-libraries.mjs ./scripts/
RUN bun scripts/keep-console-libraries.mjs && bun install --production --frozen-lockfile --ignore-scripts
COPY scripts/build-console.mjs scripts/build-executable.mjs scripts/executable.mjs scripts/run.mjs ./scripts/
COPY src ./src
ARG TARGETARCH
RUN bun scripts/build-executable.mjs "linux-$(echo "$TARGETARCH" | sed s/amd64/x64/)" && mv build/tailrace-linux-* tailrace

FROM --platform=$BUILDPLATFORM debian:trixie-slim AS authorities
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates

# The image must have sh (for fly.toml and the Helm chart) and sleep (for the chart).
FROM debian:trixie-slim
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ca-certificates.crt
COPY --from=build /app/tailrace /usr/local/bin/tailrace
COPY LICENSE /usr/share/doc/tailrace/LICENSE
# A node locks its data folder with flock (util-linux). The build fails if the image lacks it.
RUN flock --version \
    && echo 'tailrace:x:1000:1000::/nonexistent:/usr/sbin/nologin' >> /etc/passwd \
    && echo 'tailrace:x:1000:' >> /etc/group \
    && mkdir /data && chown 1000:1000 /data
# Numeric ids, because Kubernetes can't verify runAsNonRoot for a name.
USER 1000:1000
# Reads and syncs share the runtime's thread pool. Its default of 4 threads is too small.
ENV UV_THREADPOOL_SIZE=16 \
    TAILRACE_DATA=/data \
    TAILRACE_LISTEN=[::]:8400
VOLUME /data
EXPOSE 8400 8401
# Give the node more time than its --shutdown-grace when you stop the container: docker stop -t 30.
STOPSIGNAL SIGTERM
ENTRYPOINT []
CMD ["tailrace", "serve"]
