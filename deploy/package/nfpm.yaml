# The .deb and the .rpm; `make dist` fills in what starts with a dollar sign. Every file but
# those of the manual, which dist.sh writes anew, has its mode here: that of a checkout is as the umask was.
name: healer
arch: ${GOARCH}
platform: linux
version: ${VERSION}
version_schema: semver
section: database
priority: optional
maintainer: The founders of Healer <healer@localhost>
description: |
  Heals an active-active PostgreSQL cluster after the loss of a node.
  When a node of a mesh of logical replication dies, one survivor may hold more
  of its transactions than another, for ever. Healer's agents detect the loss,
  carry what is missing from survivor to survivor exactly once, verify that all
  are equal, and take the node back when it returns.
contents:
  - src: ${STAGE}/healer
    dst: /usr/bin/healer
    expand: true
    file_info: {mode: 0755}
  - src: deploy/package/healer-agent.service
    dst: /lib/systemd/system/healer-agent.service
    packager: deb
    file_info: {mode: 0644}
  - src: deploy/package/healer-agent.service
    dst: /usr/lib/systemd/system/healer-agent.service
    packager: rpm
    file_info: {mode: 0644}
  - src: ${STAGE}/healer-agent@.service
    dst: /lib/systemd/system/healer-agent@.service
    packager: deb
    expand: true
    file_info: {mode: 0644}
  - src: ${STAGE}/healer-agent@.service
    dst: /usr/lib/systemd/system/healer-agent@.service
    packager: rpm
    expand: true
    file_info: {mode: 0644}
  - dst: /etc/healer
    type: dir
    file_info: {mode: 0750}
  - src: deploy/package/agent.env
    dst: /etc/healer/agent.env
    type: config|noreplace
    file_info: {mode: 0640}
  - src: ${STAGE}/completion/healer.bash
    dst: /usr/share/bash-completion/completions/healer
    expand: true
    file_info: {mode: 0644}
  - src: ${STAGE}/completion/_healer
    dst: /usr/share/zsh/site-functions/_healer
    expand: true
    file_info: {mode: 0644}
  - src: ${STAGE}/completion/healer.fish
    dst: /usr/share/fish/vendor_completions.d/healer.fish
    expand: true
    file_info: {mode: 0644}
  - src: ${MANUAL}
    dst: /usr/share/doc/healer
    type: tree
    expand: true
scripts:
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
  postremove: deploy/package/postremove.sh
