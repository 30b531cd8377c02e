#!/usr/bin/env bash
# Makes the release in dist/: an archive, a .deb and an .rpm for each architecture,
# and their checksums. The same commit gives the same bytes: no path, no time and no
# owner of the machine goes in.
#
#	deploy/package/dist.sh VERSION ARCH...
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."

export VERSION=${1:?the version, such as v1.2.3}
shift
SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
rm -rf dist
mkdir -p dist

nfpm=$(go tool -modfile=tools/package/go.mod -n nfpm)

# The manual and the completions are the same on every platform.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export MANUAL=$work/manual
CGO_ENABLED=0 go run -trimpath ./internal/lab/manual "$MANUAL"
find "$MANUAL" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
CGO_ENABLED=0 go build -trimpath -o "$work/healer" ./cmd/healer

for arch in "$@"; do
	export GOARCH=$arch STAGE=dist/healer_${VERSION}_linux_$arch
	mkdir -p "$STAGE/completion"
	CGO_ENABLED=0 GOOS=linux go build -trimpath -ldflags "-s -w -buildid= -X main.version=$VERSION" -o "$STAGE/healer" ./cmd/healer
	"$work/healer" completion bash >"$STAGE/completion/healer.bash"
	"$work/healer" completion zsh >"$STAGE/completion/_healer"
	"$work/healer" completion fish >"$STAGE/completion/healer.fish"
	# One more agent for each further database, with directories of its own.
	sed -e 's|/etc/healer/|&%i/|g' -e 's|/var/lib/healer|&-%i|' -e 's|^StateDirectory=healer$|&-%i|' -e 's|^Description=.*|& (%i)|' \
		deploy/package/healer-agent.service >"$STAGE/healer-agent@.service"
	cp deploy/package/healer-agent.service deploy/package/agent.env "$STAGE"
	cp -r "$MANUAL/." "$STAGE"
	tar -C dist --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
		--mode=u=rwX,go=rX -cf - "${STAGE#dist/}" | gzip -n >"$STAGE.tar.gz"
	for packager in deb rpm; do
		"$nfpm" package --config deploy/package/nfpm.yaml --packager "$packager" --target dist
	done
	rm -rf "$STAGE"
done

# nfpm decides by itself what it takes of a tree.
if command -v dpkg-deb >/dev/null; then
	for deb in dist/*.deb; do
		dpkg-deb -x "$deb" "$work/unpacked"
		diff -r "$MANUAL" "$work/unpacked/usr/share/doc/healer"
		rm -rf "$work/unpacked"
	done
fi
(cd dist && sha256sum ./*.tar.gz ./*.deb ./*.rpm >SHA256SUMS)
