# The image of an agent: one static program, and nothing else that could run.
#
#	docker build -f deploy/container/Dockerfile -t healer:v0.8.0 .
#	docker run --read-only --tmpfs /tmp -e HEALER_NODE=n1 --network host \
#	  -v /etc/healer:/etc/healer:ro -v healer:/var/lib/healer healer:v0.8.0

FROM --platform=$BUILDPLATFORM golang:1.26-bookworm AS build
WORKDIR /src
COPY go.mod go.sum ./
RUN go mod download
COPY . .
ARG TARGETARCH
ARG VERSION=
# The same program as in the packages: deploy/package/dist.sh.
RUN export GOARCH=$TARGETARCH; CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags "-s -w -buildid= -X main.version=$VERSION" -o /out/usr/bin/healer ./cmd/healer
# Its account, its directories, and the certificates by which it knows others.
RUN mkdir -p /out/etc/ssl/certs /out/etc/healer /out/tmp /out/var/lib/healer \
 && echo 'healer:x:65532:65532:Healer agent:/var/lib/healer:/nonexistent' >/out/etc/passwd \
 && echo 'healer:x:65532:' >/out/etc/group \
 && cp /etc/ssl/certs/ca-certificates.crt /out/etc/ssl/certs/ \
 && chmod 1777 /out/tmp && chmod 0700 /out/var/lib/healer && chown 65532:65532 /out/var/lib/healer

FROM scratch
COPY --from=build /out/ /
# Where commands save the rows that they replace.
ENV XDG_STATE_HOME=/var/lib/healer/state
USER 65532:65532
# Gossip (TCP and UDP), the API, and NATS for clients and between the agents, as the
# cluster's file has them.
EXPOSE 7941/tcp 7941/udp 8081/tcp 4222/tcp 6222/tcp
VOLUME ["/var/lib/healer"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/bin/healer"]
CMD ["agent", "--config", "/etc/healer/healer.yaml", "--data-dir", "/var/lib/healer", "--log-format", "json"]
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s CMD ["/usr/bin/healer", "health", "--config", "/etc/healer/healer.yaml"]
