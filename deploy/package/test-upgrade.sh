#!/usr/bin/env bash
# Upgrades a real cluster on this machine, one agent at a time, from the build of an older
# commit to that of the working tree, and loses a node at each step.
#
#	deploy/package/test-upgrade.sh RELEASE|COMMIT [-only mesh,primary,writers]
set -euo pipefail
cd "$(dirname "$0")/../.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tools/release-source.sh "${1:?the release or commit to upgrade from, such as 0.7}" "$work/src"
from=$(git rev-parse "$(tools/releases.sh "$1")^{commit}")
shift
if ! grep -rqw ddl_triggers "$work/src/config"; then
	echo "test-upgrade: ${from:0:7} has no event triggers, so the clusters primary and writers are left out"
	set -- -only mesh "$@"
elif ! grep -rqw row_order "$work/src/config"; then
	echo "test-upgrade: ${from:0:7} keeps no rows in order, so the cluster writers is left out"
	set -- -only mesh,primary "$@"
fi
export CGO_ENABLED=0
(cd "$work/src" && go build -trimpath -ldflags "-X main.version=old-${from:0:7}" -o "$work/old" ./cmd/healer)
go build -trimpath -ldflags "-X main.version=new" -o "$work/new" ./cmd/healer
go run -trimpath ./internal/bench/upgrade -old "$work/old" -new "$work/new" ${KEEP:+-keep "$KEEP"} "$@"
echo "test-upgrade: ok, from $("$work/old" version)"
