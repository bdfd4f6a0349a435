# The image has only the program, CA certificates and the licenses:
#   docker build -t offset-sidecar .
#   docker buildx build --platform linux/amd64,linux/arm64 -t offset-sidecar .
# Go cross-compiles, so no emulator is needed. The default after :- is for builders without BuildKit.
FROM --platform=${BUILDPLATFORM:-linux} golang:1.27 AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
RUN make licenses
# Both are optional. VERSION replaces the source's number, and 'offset-sidecar version' adds COMMIT.
ARG VERSION
ARG COMMIT
ARG TARGETARCH
RUN GOARCH=$TARGETARCH make build VERSION=$VERSION COMMIT=$COMMIT

WORKDIR /image
RUN install -D -m 644 -t etc/ssl/certs /etc/ssl/certs/ca-certificates.crt && mv /src/bin/offset-sidecar .
RUN mv /src/LICENSE /src/bin/licenses .
# The names for 'docker run --user'.
RUN printf 'root:x:0:0::/:\nnonroot:x:65532:65532::/data:\n' >etc/passwd && printf 'root:x:0:\nnonroot:x:65532:\n' >etc/group
# A new volume gets this directory's mode, so any user can write to it.
RUN install -d -m 1777 data

FROM scratch
COPY --from=build /image /
USER 65532:65532
# Offsets are stored under /data for every user. Mount a persistent volume there.
ENV PATH=/ XDG_STATE_HOME=/data CONTAINER_OF=offset-sidecar
VOLUME /data
# This reaches the container's sidecar whatever its --http is.
HEALTHCHECK --interval=5s --timeout=6s CMD ["offset-sidecar", "wait", "--timeout", "5s"]
ENTRYPOINT ["offset-sidecar"]
CMD ["run"]
