# Describes the deb and the rpm. ./build sets the variables.
name: drm
arch: ${ARCH}
version: ${VERSION}
maintainer: The drm authors <https://github.com/drm-cluster/drm>
homepage: https://github.com/drm-cluster/drm
license: Apache-2.0
section: net
description: |
  Leaderless failover and work distribution on etcd.
  Runs each websocket, webhook, poll or stream on exactly one node, and moves it when that node dies.
contents:
  - {src: "${CONTENT}/drm", dst: /usr/bin/drm, expand: true}
  - {src: "${CONTENT}/man/*", dst: /usr/share/man/man1/, expand: true}
  - {src: "${CONTENT}/completions/drm.bash", dst: /usr/share/bash-completion/completions/drm, expand: true}
  - {src: "${CONTENT}/completions/drm.zsh", dst: /usr/share/zsh/site-functions/_drm, expand: true}
  - {src: "${CONTENT}/completions/drm.fish", dst: /usr/share/fish/vendor_completions.d/drm.fish, expand: true}
  - {src: LICENSE, dst: /usr/share/doc/drm/copyright}
  - {src: deploy/systemd/drm.service, dst: /usr/lib/systemd/system/drm.service}
  - {src: deploy/systemd/drm-cron@.service, dst: /usr/lib/systemd/system/drm-cron@.service}
  - {src: deploy/systemd/drm-etcd.service, dst: /usr/lib/systemd/system/drm-etcd.service}
  - {src: deploy/systemd/etcd.env, dst: /etc/drm/etcd.env, type: config|noreplace, file_info: {mode: 0644}}
  # This file may contain passwords. installed.sh sets its group to drm.
  - {src: deploy/systemd/drm.env, dst: /etc/drm/drm.env, type: config|noreplace, file_info: {mode: 0640}}
  - {src: deploy/systemd/secrets.env, dst: /etc/drm/secrets.env, type: config|noreplace, file_info: {mode: 0600}}
  - {dst: /etc/drm/secrets, type: dir, file_info: {mode: 0750}}
  - {dst: /etc/drm/cron, type: dir, file_info: {mode: 0755}}
scripts:
  postinstall: deploy/package/installed.sh
  preremove: deploy/package/removing.sh
