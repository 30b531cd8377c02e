# Three hosts with servers for docs/start/tutorial.md, which is sourced at the end. Run it as process 1 of new network,
# mount and PID namespaces. W is a directory with bin/healer, application.sql and page.sh, UNIT the package's unit file.
set -eE -o pipefail
[ $$ = 1 ]
trap 'echo "failed: $BASH_COMMAND"' ERR
cd "$W"
umask 022
ip link set lo up
mount -t tmpfs none /run
ip link add name lan up type bridge
ip address add 10.0.0.9/24 dev lan
for i in 1 2 3; do
	ip netns add db$i
	ip link add name to$i master lan up type veth peer name eth0 netns db$i
	printf 'link set lo up\nlink set eth0 up\naddress add 10.0.0.%d/24 dev eth0\n' $i | ip -n db$i -batch -
done

mkdir -p etc/healer operator
cp /etc/ld.so.cache etc/
printf '%s:x:%d:%d::/:/bin/sh\n' root 0 0 postgres 901 901 healer 902 902 >etc/passwd
printf '%s:x:%d:\n' root 0 postgres 901 healer 902 >etc/group
printf '10.0.0.%d db%d\n' 1 1 2 2 3 3 >etc/hosts
printf '%s: files\n' hosts passwd group >etc/nsswitch.conf
mount --bind etc /etc

as() { local user=$1; shift; exec setpriv --reuid "$user" --regid "$user" --clear-groups "$@"; }

install -d -o postgres empty
(as postgres initdb --no-sync --locale C --encoding UTF8 --auth trust empty >/dev/null)
printf 'host all postgres all trust\nhost replication postgres all trust\nhost all all all scram-sha-256\n' >empty/pg_hba.conf
printf "unix_socket_directories = ''\nshared_buffers = 16MB\ndynamic_shared_memory_type = mmap\n" >>empty/postgresql.conf

# A host is a network namespace and a directory, with its own /etc/healer and /var/lib.
ssh() {
	HOST=${1#root@} ip netns exec "${1#root@}" bash -ec \
		'unset HEALER_CONFIG; cd "$W/$HOST"; mount --bind etc/healer /etc/healer; mount --bind lib /var/lib; '"${*:2}"
}

scp() { local to=${!#}; to=${to#root@}; cp "${@:1:$#-1}" "$W/${to/:/}"; }

# end SIGNAL PID...
end() {
	kill "-$1" "${@:2}" 2>/dev/null || true
	while kill -0 "${@:2}" 2>/dev/null; do sleep 0.05; done
}

systemctl() {
	local data=/var/lib/postgresql/18/main
	case "$*" in
	"start postgresql@"* | "restart postgresql@"* | "stop postgresql@"*)
		(as postgres pg_ctl "$1" --silent --timeout 300 -D $data -o "-h $HOST" >>server.log 2>&1) ;;
	"kill --signal KILL postgresql@"*)
		local all=
		for p in /proc/[0-9]*; do [ ! "$p/cwd" -ef $data ] || all+=" ${p#/proc/}"; done
		end KILL $all ;;
	"enable --now healer-agent")
		. /etc/healer/agent.env
		eval "as healer $(sed -n 's,^ExecStart=/usr/bin/,,p' "$UNIT")" >>agent.log 2>&1 & ;;
	*) echo "no stand-in for systemctl $*"; return 1 ;;
	esac
}
export -f as end systemctl

for host in db1 db2 db3; do
	mkdir -p $host/etc/healer $host/lib/postgresql/18
	install -d -o healer $host/lib/healer
	cp -a empty $host/lib/postgresql/18/main
	ssh root@$host systemctl start postgresql@
done
psql -h db1 -U postgres -q -v ON_ERROR_STOP=1 -f application.sql
cd operator
. ../page.sh
