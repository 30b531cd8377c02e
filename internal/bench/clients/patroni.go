package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localnet"
	"healer/internal/lab/localpg"
	"healer/postgres"
)

// patroniCluster is a leader and two replicas. Each host has a Patroni, its server and a member of etcd.
type patroniCluster struct {
	*site

	major int
	// synchronous makes the third node a synchronous standby.
	synchronous bool
	bin         string
	user        *syscall.Credential
	// leader is the first node's Patroni.
	leader *localnet.Program
}

// lowestTimeouts are the least that Patroni's documentation allows.
const lowestTimeouts = "ttl: 20, loop_wait: 1, retry_timeout: 3, "

// synchronousMode is strict, as Healer's quorum is: no commit is acknowledged without a second copy.
const synchronousMode = "synchronous_mode: true, synchronous_mode_strict: true, "

const patroniFile = `scope: bench
name: %[1]s
restapi: {listen: %[2]q, connect_address: %[2]q}
etcd3: {hosts: %[3]q}
bootstrap:
  dcs: {%[4]spostgresql: {use_slots: true}}
  initdb: [{encoding: UTF8}, no-sync]
postgresql:
  listen: %[5]q
  connect_address: %[5]q
  data_dir: %[6]q
  bin_dir: %[7]q
  pgpass: "%[6]s.pgpass"
  basebackup: [{checkpoint: fast}, no-sync]
  parameters: {unix_socket_directories: ""}
  authentication: {superuser: {username: postgres, password: x}, replication: {username: postgres, password: x}}
  pg_hba: [host all all all trust, host replication all all trust]
`

func (p *patroniCluster) start(ctx context.Context) error {
	p.copying.Store(true)
	defer p.copying.Store(false)
	if err := p.prepare(ctx); err != nil {
		return err
	}
	if err := p.startEtcd(); err != nil {
		return err
	}
	var err error
	p.leader, err = p.startPatroni(first)
	if err != nil {
		return err
	}
	if err := p.await(ctx, first, "/primary"); err != nil {
		return err
	}
	if err := p.startReplicas(ctx); err != nil {
		return err
	}
	conn, err := p.connect(ctx, first, serverPort)
	if err != nil {
		return err
	}
	defer postgres.Hangup(conn.PgConn())
	if _, err := conn.Exec(ctx, strings.Join(schema(), ";")); err != nil {
		return err
	}
	return localcluster.Await(ctx, func(ctx context.Context) error {
		n := 0
		if err := conn.QueryRow(ctx, "select count(*) from pg_stat_replication where state = 'streaming'").Scan(&n); err != nil || n == 2 {
			return err
		}
		return fmt.Errorf("%d replicas stream", n)
	})
}

// startReplicas lets the third node become the synchronous one, so that commits do not wait for the second when that is starved.
func (p *patroniCluster) startReplicas(ctx context.Context) error {
	_, err := p.startPatroni(third)
	if err == nil && p.synchronous {
		err = p.await(ctx, third, "/synchronous")
	}
	if err == nil {
		_, err = p.startPatroni(second)
	}
	if err != nil {
		return err
	}
	return errors.Join(p.await(ctx, second, "/replica"), p.await(ctx, third, "/replica"))
}

// prepare finds the programs, and gives the directory to the user who may run them.
func (p *patroniCluster) prepare(ctx context.Context) error {
	installation, err := localpg.Prepare(ctx, p.major)
	if err != nil {
		return err
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return err
	}
	uid, errUser := strconv.ParseUint(u.Uid, 10, 31)
	gid, errGroup := strconv.ParseUint(u.Gid, 10, 31)
	p.database, p.bin, p.user = "postgres", installation.BinDir, &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}
	return errors.Join(errUser, errGroup, os.Chown(p.dir, int(uid), int(gid)))
}

func (p *patroniCluster) startEtcd() error {
	var peers []string
	for _, n := range nodes() {
		peers = append(peers, n+"=http://"+p.addr(n, 2380))
	}
	for _, n := range nodes() {
		client, peer := "http://"+p.addr(n, 2379), "http://"+p.addr(n, 2380)
		if _, err := p.spawn(n, p.user, "etcd", "--name", n, "--data-dir", filepath.Join(p.dir, n+"-etcd"), "--initial-cluster", strings.Join(peers, ","),
			"--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer); err != nil {
			return err
		}
	}
	return nil
}

func (p *patroniCluster) data(node string) string { return filepath.Join(p.dir, node) }

// startPatroni lets it use the etcd of its own host only, so that it never waits for that of a silent one.
func (p *patroniCluster) startPatroni(node string) (*localnet.Program, error) {
	settings := lowestTimeouts
	if p.synchronous {
		settings += synchronousMode
	}
	file := p.data(node) + ".yaml"
	text := fmt.Sprintf(patroniFile, node, p.addr(node, checkPort), p.addr(node, 2379), settings, p.addr(node, serverPort), p.data(node), p.bin)
	if err := errors.Join(os.WriteFile(file, []byte(text), 0o600), os.Chown(file, int(p.user.Uid), int(p.user.Gid))); err != nil {
		return nil, err
	}
	return p.spawn(node, p.user, "patroni", file)
}

// ask sends a request to a node's Patroni, and fails unless the answer is 200.
func (p *patroniCluster) ask(ctx context.Context, method, node, path, body string) error {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+p.addr(node, checkPort)+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	res, err := (&http.Client{Transport: &http.Transport{DialContext: p.dial, DisableKeepAlives: true}}).Do(req)
	if err != nil {
		return err
	}
	said, err := io.ReadAll(res.Body)
	if err := errors.Join(err, res.Body.Close()); err != nil || res.StatusCode == http.StatusOK {
		return err
	}
	return fmt.Errorf("%s of %s: %s: %s", path, node, res.Status, said)
}

func (p *patroniCluster) await(ctx context.Context, node, path string) error {
	return localcluster.Await(ctx, func(ctx context.Context) error { return p.ask(ctx, http.MethodGet, node, path, "") })
}

func (p *patroniCluster) starve() { p.starved.Store(true) }

// lose leaves the host's etcd alone if it kills: that would only delay Patroni.
func (p *patroniCluster) lose(_ context.Context, silent bool) error {
	if !silent {
		p.leader.Kill()
		p.killServer(first)
	}
	return nil
}

// killServer sends SIGKILL to the processes that work in the node's data directory.
func (p *patroniCluster) killServer(node string) {
	links, _ := filepath.Glob("/proc/[0-9]*/cwd") // the pattern is right
	for _, link := range links {
		dir, _ := os.Readlink(link) // the process may have ended
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(link))); err == nil && dir == p.data(node) {
			_ = syscall.Kill(pid, syscall.SIGKILL) // as above
		}
	}
}

func (p *patroniCluster) switchover(ctx context.Context) error {
	return localcluster.Await(ctx, func(ctx context.Context) error { // it is refused until the replica has reported itself
		if p.ask(ctx, http.MethodGet, second, "/primary", "") == nil {
			return nil
		}
		return p.ask(ctx, http.MethodPost, first, "/switchover", fmt.Sprintf(`{"leader": %q, "candidate": %q}`, first, second))
	})
}

func (*patroniCluster) logs() string { return "" }

func (p *patroniCluster) close() error {
	for _, n := range nodes() {
		p.killServer(n)
	}
	return nil
}
