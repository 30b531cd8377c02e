#!/usr/bin/env bash
# Puts the source of an earlier commit into a directory, ready to be built.
#
#	tools/release-source.sh RELEASE|COMMIT DIR
set -euo pipefail
cd "$(dirname "$0")/.."

# Releases pin versions of these that a module proxy may refuse, so they get today's. No other
# version changes, and no line of their code.
renewed=(github.com/jackc/pglogrepl)

commit=$(tools/releases.sh "${1:?a release, such as 0.7, or a commit}")
commit=$(git rev-parse --verify --quiet "$commit^{commit}") || {
	echo "this clone has no release or commit $1: see docs/operating/upgrades.md, or git fetch --unshallow" >&2
	exit 1
}
dir=${2:?the directory for its source}
mkdir -p "$dir"
git archive "$commit" | tar -C "$dir" -xf -
for module in "${renewed[@]}"; do
	grep -qF "$module " "$dir/go.mod" || continue
	go mod edit -require "$(go list -m -f '{{.Path}}@{{.Version}}' "$module")" "$dir/go.mod"
	grep -F "$module " go.sum >>"$dir/go.sum"
done
