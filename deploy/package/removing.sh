#!/bin/sh
# Runs before the deb or rpm is removed. It does nothing on an upgrade.
set -e
if [ -d /run/systemd/system ] && { [ "$1" = remove ] || [ "$1" = 0 ]; }; then
  systemctl disable --now drm drm-etcd # etcd's data stays
  systemctl disable drm-cron@.service # all instances
  systemctl stop --no-block 'drm-cron@*.service' # a run may take an hour to finish
fi
