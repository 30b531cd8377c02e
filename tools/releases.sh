#!/usr/bin/env bash
# Prints the earlier releases from the table in docs/operating/upgrades.md, oldest first. With an argument, prints the commit
# of that release; any other name of a commit is taken as it is.
#
#	tools/releases.sh [RELEASE]
set -euo pipefail
cd "$(dirname "$0")/.."

table=$(sed -nE 's/^\| ([0-9.]+) \| `([0-9a-f]+)` \|.*/\1 \2/p' docs/operating/upgrades.md)
: "${table:?docs/operating/upgrades.md lists no release}"
if (($# == 0)); then
	cut -d' ' -f1 <<<"$table"
	exit
fi
while read -r release commit; do
	if [[ ${1#v} == "$release" || ${1#v} == "$release.0" ]]; then
		set -- "$commit"
	fi
done <<<"$table"
echo "$1"
