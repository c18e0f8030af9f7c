#!/bin/sh
# Runs after the deb or rpm is installed. It doesn't start the service, because etcd is not configured yet.
set -e
getent group drm >/dev/null || groupadd --system drm
getent passwd drm >/dev/null || useradd --system --gid drm --no-create-home --home-dir / --shell /usr/sbin/nologin drm
chgrp drm /etc/drm/drm.env /etc/drm/secrets
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  systemctl try-restart drm # on an upgrade; other nodes take over during the restart
  # Instances of drm-cron@ keep running, because a restart could interrupt a long run.
fi
if [ -z "$2" ] && [ "$1" != 2 ]; then # first install: dpkg passes the old version, rpm the number of versions
  echo 'drm: set DRM_ENDPOINTS in /etc/drm/drm.env, then run: systemctl enable --now drm'
  echo 'drm: commands need that file too, as in: drm doctor --env-file /etc/drm/drm.env'
fi
