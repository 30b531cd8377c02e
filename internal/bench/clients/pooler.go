package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"healer/internal/bench/figures"
)

const (
	poolerPort = 6432
	// nobody is the account of PgBouncer, which does not run as root.
	nobody = 65534
)

// poolerSettings has the systems whose clients connect through PgBouncer, and what each changes of its defaults. Their
// cluster is that of figures.HealerPrimary.
func poolerSettings() map[string][]string {
	return map[string][]string{figures.HealerPooled: nil, figures.HealerPooledTuned: {"server_login_retry = 0.2", "server_connect_timeout = 1"}}
}

// startPooler puts PgBouncer between the clients and HAProxy. The clients try until it listens.
func (s *site) startPooler(system string) error {
	host, file := s.net.Host(front).Addr(), filepath.Join(s.dir, "pgbouncer.ini")
	text := fmt.Sprintf(`[databases]
%[1]s = host=%[2]s port=%[3]d user=postgres
[pgbouncer]
listen_addr = %[2]s
listen_port = %[4]d
unix_socket_dir =
auth_type = any
pool_mode = transaction
%[5]s
`, s.database, host, frontPort, poolerPort, strings.Join(poolerSettings()[system], "\n"))
	if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), os.Chown(file, nobody, nobody), os.Chown(s.dir, nobody, nobody)); err != nil {
		return err
	}
	s.clientPort = poolerPort
	_, err := s.spawn(front, &syscall.Credential{Uid: nobody, Gid: nobody}, "pgbouncer", file)
	return err
}
