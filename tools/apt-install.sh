#!/usr/bin/env bash
# Installs Debian packages for the tests, as root. No package gets a cluster or a service of its
# own, now or at the next boot: the tests start theirs.
#
#	tools/apt-install.sh PACKAGE...
set -euo pipefail
: "${1:?the packages to install}"

conf=/etc/postgresql-common/createcluster.conf
if [[ ! -e $conf ]]; then
	mkdir -p "${conf%/*}"
	echo "create_main_cluster = false" >"$conf"
fi

# Packages ask this program whether they may start a service. One that is there is the
# administrator's, and has the say.
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy && ! -L $policy ]]; then
	trap 'rm -f "$policy"' EXIT
	printf '#!/bin/sh\nexit 101\n' >"$policy"
	chmod 755 "$policy"
fi

enabled() { find /etc/systemd/system -path '*.wants/*' -type l -printf '%f\n' 2>/dev/null | sort -u; }
before=$(enabled || true)

install() {
	DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
		-o Dpkg::Options::=--force-confold -o Dpkg::Use-Pty=0 "$@" >/dev/null
}
install "$@" || { apt-get update -qq && install "$@"; }

for unit in $(comm -13 <(echo "$before") <(enabled)); do
	find /etc/systemd/system -path '*.wants/*' -type l -name "$unit" -delete
done
