#!/bin/sh
# Runs after the deb or rpm is installed. It doesn't start the service, because etcd is not configured yet.
set -e
getent group drm >/dev/null || groupadd --system drm
# The HOME of the jobs of drm-cron@. It is outside /var/lib/drm, where any spec with a file sink may write.
home=/var/lib/drm-cron
getent passwd drm >/dev/null || useradd --system --gid drm --no-create-home --home-dir $home --shell /usr/sbin/nologin drm
[ -d $home ] || install -d -m 700 -o drm -g drm $home
# Releases up to 0.5 gave the user the home /, for which systemd sets no HOME. An upgrade keeps that home, because
# programs such as ssh look it up without HOME, so jobs may depend on files there.
if [ "$(getent passwd drm | cut -d: -f6)" = / ]; then
  echo "drm: if a job of drm-cron@ needs a HOME, add HOME=$home to its file in /etc/drm/cron"
fi
# etcd has a user of its own, so that neither a node nor a job can read its files.
getent group drm-etcd >/dev/null || groupadd --system drm-etcd
getent passwd drm-etcd >/dev/null ||
  useradd --system --gid drm-etcd --no-create-home --home-dir /var/lib/drm-etcd --shell /usr/sbin/nologin drm-etcd
chgrp drm /etc/drm/drm.env /etc/drm/secrets
if [ -d /run/systemd/system ]; then
  systemctl daemon-reload
  systemctl try-restart drm # on an upgrade; other nodes take over during the restart
  # Instances of drm-cron@ keep running, because a restart could interrupt a long run. So does drm-etcd, whose program
  # is not in this package.
fi
if [ -z "$2" ] && [ "$1" != 2 ]; then # first install: dpkg passes the old version, rpm the number of versions
  echo 'drm: set DRM_ENDPOINTS in /etc/drm/drm.env, then run: systemctl enable --now drm'
  echo 'drm: commands need that file too, as in: drm doctor --env-file /etc/drm/drm.env'
fi
