# The image is one static binary, built beforehand:
#
#	CGO_ENABLED=0 GOOS=linux go build -trimpath -o dist/drm ./cmd/drm
#	docker build --tag drm .
#
# The image has no shell, user database or certificates. drm embeds root CAs for https:// and wss://. To use your own,
# mount them at /etc/ssl/certs.
FROM scratch

# With --build-arg PER_PLATFORM=1, each platform gets its program from deploy/package/build.
ARG PER_PLATFORM
ARG TARGETARCH
COPY dist/${PER_PLATFORM:+linux/$TARGETARCH/}drm /drm

# Any UID works, because drm writes no files. This one is nonroot in distroless images.
USER 65532:65532

# "drm run" listens on this address, and "drm healthcheck" connects to it. Clients outside the container get only
# health checks and metrics, until DRM_ACCESS_FILE names an access file.
ENV DRM_LISTEN=:7376
EXPOSE 7376

# Checks liveness, not readiness: a node is not ready while etcd is down, and a restart would not help.
HEALTHCHECK --interval=5s --timeout=4s --start-period=15s CMD ["/drm", "healthcheck"]

ENTRYPOINT ["/drm"]
CMD ["run"]
