package localpg

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/lab/child"
	"healer/topology"
)

// Patroni manages a server and a replica of it. Debian 12 has the packages: patroni and
// python3-pysyncobj.
type Patroni struct {
	host   *host
	dir    string
	leases []*portLease
	// data and ports are those of the two members; managers their Patroni, and then the third vote.
	data     [2]string
	ports    [2]int
	managers [3]*child.Process
	// leads is which of them is the leader, starved whether the replica gets nothing more from it.
	leads   int
	starved bool
}

// memberNames are those of the two members, and of the third vote.
func memberNames() [3]string { return [3]string{"first", "second", "vote"} }

// patroniNode is the configuration of one member. The votes are in Raft, so that no other service is
// needed. A failover begins when the leader's lease ends, after 20 seconds.
const patroniNode = `scope: healer
name: %[1]s
restapi: {listen: "127.0.0.1:%[2]d", connect_address: "127.0.0.1:%[2]d"}
raft: {data_dir: %[3]q, self_addr: "127.0.0.1:%[4]d", partner_addrs: [%[5]s]}
bootstrap:
  dcs: {ttl: 20, loop_wait: 1, retry_timeout: 3, maximum_lag_on_failover: 1073741824, ignore_slots: [{type: logical, plugin: pgoutput}, {type: logical, plugin: pglogical_output}], postgresql: {use_pg_rewind: false, use_slots: true, parameters: {%[6]s}}}
  initdb: [{encoding: UTF8}]
postgresql:
  listen: "127.0.0.1:%[7]d"
  connect_address: "127.0.0.1:%[7]d"
  data_dir: %[8]q
  bin_dir: %[9]q
  pgpass: "%[3]s.pgpass"
  basebackup: [{checkpoint: fast}]
  authentication: {superuser: {username: postgres, password: x}, replication: {username: postgres, password: x}}
  pg_hba: [host all all 127.0.0.1/32 trust, host replication all 127.0.0.1/32 trust]
`

// patroniPrograms are what it needs.
func patroniPrograms() []string { return []string{"patroni", "patroni_raft_controller"} }

// PatroniInstalled returns a fault if Patroni is not there.
func PatroniInstalled() error {
	for _, program := range patroniPrograms() {
		if _, err := exec.LookPath(program); err != nil {
			return &topology.Fault{
				Class: topology.Permanent, Code: "patroni_not_found", Err: err,
				Hint: "on Debian 12, as root: apt-get install patroni python3-pysyncobj",
			}
		}
	}
	return nil
}

// UnderPatroni hands a running server over to Patroni, and returns when it has a replica.
func (s *Server) UnderPatroni(ctx context.Context) (p *Patroni, err error) {
	if err := errors.Join(PatroniInstalled(), s.Stop(ctx, Fast)); err != nil {
		return nil, err
	}
	p = &Patroni{host: s.host, dir: s.dir, ports: [2]int{s.Port()}}
	p.data = [2]string{s.DataDir(), filepath.Join(p.home(1), "data")}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	var free []int
	for range 6 { // the replica's, two REST APIs, three votes
		lease, err := s.host.cache.leasePort(ctx)
		if err != nil {
			return p, err
		}
		p.leases, free = append(p.leases, lease), append(free, lease.port)
	}
	p.ports[1] = free[0]
	votes := free[3:]
	for i := range p.managers {
		if err := p.configure(s.conf, i, free, votes); err != nil {
			return p, err
		}
	}
	// The first to get the lease leads, and nobody does without a majority of the votes.
	if err := errors.Join(p.manage(0), p.manage(2)); err != nil {
		return p, err
	}
	if err := p.await(ctx, p.ports[0], "SELECT NOT pg_is_in_recovery()"); err != nil {
		return p, fmt.Errorf("%w\n%s", err, p.Logs())
	}
	return p, p.follow(ctx, 1)
}

// follow starts a member that becomes the replica.
func (p *Patroni) follow(ctx context.Context, member int) error {
	if err := p.manage(member); err != nil {
		return err
	}
	streams := fmt.Sprintf("SELECT EXISTS (SELECT FROM pg_stat_replication WHERE application_name = '%s' AND state = 'streaming')", memberNames()[member])
	if err := p.await(ctx, p.ports[p.leads], streams); err != nil {
		return fmt.Errorf("%w\n%s", err, p.Logs())
	}
	return nil
}

// home is the directory of a member's Patroni.
func (p *Patroni) home(i int) string { return filepath.Join(p.dir, memberNames()[i]+"-patroni") }

// configure writes the configuration of one member; the third only votes.
func (p *Patroni) configure(conf map[string]string, i int, free, votes []int) error {
	dir := p.home(i)
	if err := errors.Join(os.Mkdir(dir, 0o700), p.host.acc.own(dir)); err != nil {
		return err
	}
	var partners []string
	for j, v := range votes {
		if j != i {
			partners = append(partners, strconv.Quote("127.0.0.1:"+strconv.Itoa(v)))
		}
	}
	var parameters []string
	for k, v := range conf {
		parameters = append(parameters, fmt.Sprintf("%s: %q", k, strings.Trim(v, "'")))
	}
	member := min(i, 1)
	text := fmt.Sprintf(patroniNode, memberNames()[i], free[1+member], filepath.Join(dir, "state"), votes[i], strings.Join(partners, ", "),
		strings.Join(parameters, ", "), p.ports[member], p.data[member], p.host.inst.BinDir)
	file := filepath.Join(dir, "patroni.yaml")
	return errors.Join(os.WriteFile(file, []byte(text), 0o600), p.host.acc.own(file))
}

// manage starts the Patroni of a member.
func (p *Patroni) manage(i int) error {
	path, err := exec.LookPath(patroniPrograms()[i/2])
	if err != nil {
		return err
	}
	log, err := os.OpenFile(p.home(i)+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()
	p.managers[i], err = spawn(path, []string{filepath.Join(p.home(i), "patroni.yaml")}, p.home(i), log, p.host.acc)
	return err
}

// await waits until a member answers that something is so.
func (p *Patroni) await(ctx context.Context, port int, sql string) error {
	for {
		var so bool
		if !p.managers[slices.Index(p.ports[:], port)].Running() {
			return errors.New("patroni has ended")
		}
		conn, err := pgx.Connect(ctx, conninfo(port, superuser))
		if err == nil {
			err = conn.QueryRow(ctx, sql).Scan(&so)
			_ = conn.Close(ctx)
		}
		if so {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("patroni: not yet: %s", sql), err, ctx.Err())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// DSN leads to whichever member is the leader.
func (p *Patroni) DSN(database string) string {
	return fmt.Sprintf("host=127.0.0.1,127.0.0.1 port=%d,%d target_session_attrs=read-write user=%s dbname=%s", p.ports[0], p.ports[1], superuser, database)
}

// Logs are those of Patroni.
func (p *Patroni) Logs() string {
	var out strings.Builder
	for i, name := range memberNames() {
		b, err := os.ReadFile(p.home(i) + ".log")
		if err != nil {
			b = []byte(err.Error())
		}
		fmt.Fprintf(&out, "Patroni of the %s member:\n%s\n", name, b)
	}
	return out.String()
}

// Starve lets the replica get nothing more from the leader, until FailOver.
func (p *Patroni) Starve() error {
	p.starved = true
	return p.receiver(syscall.SIGSTOP)
}

// FailOver kills the leader and its Patroni at the same instant, and returns when the replica is promoted.
// What it had not received is lost to it.
func (p *Patroni) FailOver(ctx context.Context) error {
	_ = syscall.Kill(p.managers[p.leads].PID, syscall.SIGKILL)
	p.kill(p.leads)
	if p.starved {
		// The signal is there when the process wakes, so that it does not read what the kernel has for it.
		if err := errors.Join(p.receiver(syscall.SIGTERM), p.receiver(syscall.SIGCONT)); err != nil {
			return err
		}
		p.starved = false
	}
	p.leads = 1 - p.leads
	return p.await(ctx, p.ports[p.leads], "SELECT NOT pg_is_in_recovery()")
}

// Return brings back the member that FailOver has killed, without its data: it becomes the replica.
func (p *Patroni) Return(ctx context.Context) error {
	member := 1 - p.leads
	data := p.data[member]
	if err := errors.Join(os.RemoveAll(data), os.Mkdir(data, 0o700), p.host.acc.own(data)); err != nil {
		return err
	}
	return p.follow(ctx, member)
}

// receiver sends a signal to the replica's walreceiver.
func (p *Patroni) receiver(signal syscall.Signal) error {
	for _, pid := range family(filepath.Join(p.host.inst.BinDir, "postgres"), p.data[1-p.leads]) {
		if title, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil && strings.Contains(string(title), "walreceiver") {
			return syscall.Kill(pid, signal)
		}
	}
	return errors.New("patroni: the replica has no walreceiver")
}

// kill ends all processes of a member's server.
func (p *Patroni) kill(member int) {
	for _, pid := range family(filepath.Join(p.host.inst.BinDir, "postgres"), p.data[member]) {
		_ = syscall.Kill(pid, syscall.SIGKILL)
	}
}

// Close ends everything. The server's own Close removes the directories.
func (p *Patroni) Close() {
	for _, m := range p.managers {
		if m == nil {
			continue
		}
		_ = syscall.Kill(m.PID, syscall.SIGKILL)
		<-m.Done
	}
	for member := range p.data {
		p.kill(member)
	}
	for _, l := range p.leases {
		l.release()
	}
}
