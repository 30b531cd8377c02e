package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"

	"healer/internal/bench/ace"
	"healer/internal/bench/bench"
	"healer/internal/bench/figures"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// item is a table with rows of ordinary width. Each server fills it by itself, with the
// same rows.
const item = "public.item"

func fill(rows int) []string {
	return []string{
		`create table item (id bigint primary key, name text not null, amount numeric(12, 2) not null, at timestamptz not null, pad text not null)`,
		fmt.Sprintf(`insert into item select i, 'item ' || i, i / 7.0, '2024-01-01 00:00:00+00'::timestamptz + i * interval '1 second', md5(i::text)
			from generate_series(1, %d) i`, rows),
		`vacuum analyze item`, // or the first to compare would set the hint bits
	}
}

// contest has two servers with the same table, and the two programs that compare them.
type contest struct {
	o    options
	mesh *localpg.Mesh
	file string
	ace  *ace.ACE
}

func measure(ctx context.Context, o options) (out figures.Comparisons, err error) {
	cluster, err := localcluster.Start(ctx, localpg.Options{
		Nodes: 2, Schema: fill(o.rows), Conf: map[string]string{"shared_buffers": "512MB", "max_wal_size": "8GB"},
	}, bench.Agents(o.program))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cluster.Close()) }()
	c := contest{o: o, mesh: cluster.Mesh, file: cluster.Path()}
	dsn := func(n string) string { return cluster.Addr(n).DSN }
	if o.ace != "" {
		c.ace, err = ace.New(ctx, o.ace, cluster.Dir(), c.mesh.Names(), dsn)
		if err != nil {
			return nil, err
		}
	}
	for _, differing := range []int{0, o.differing} {
		r, err := c.measure(ctx, o.rows, differing)
		if err != nil {
			return nil, err
		}
		out = append(out, r)
	}
	return out, nil
}

// measure lets both compare the same tables in turns, and checks that each finds exactly
// the differences.
func (c contest) measure(ctx context.Context, rows, differing int) (figures.Comparison, error) {
	r := figures.Comparison{Rows: rows, Differing: differing}
	if differing > 0 {
		// Under an origin of its own, so that it stays on this node.
		if _, err := c.mesh.Node("n2").Exec(ctx, fmt.Sprintf(`do $$ begin
			perform pg_replication_origin_create('bench'); perform pg_replication_origin_session_setup('bench');
			update item set name = 'other' where id %% (%d / %d) = 1 and id <= (%[1]d / %[2]d)::bigint * %[2]d; end $$`, rows, differing)); err != nil {
			return r, err
		}
	}
	for range c.o.runs {
		took, mb, err := c.healer(ctx, differing)
		if err != nil {
			return r, err
		}
		r.Healer = append(r.Healer, bench.Milliseconds(took))
		r.Memory = max(r.Memory, mb)
		if c.ace == nil {
			continue
		}
		took, report, err := c.ace.Diff(ctx, item)
		if err != nil {
			return r, err
		}
		if (report != "") != (differing > 0) {
			return r, fmt.Errorf("%d rows differ, and ACE's report is %q", differing, report)
		}
		r.ACE = append(r.ACE, bench.Milliseconds(took))
	}
	return r, nil
}

// healer runs `healer verify`, and returns how long it took and the most memory it had.
func (c contest) healer(ctx context.Context, differing int) (time.Duration, float64, error) {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, c.o.program, "verify", "--config", c.file, "--tables", item, "--max-differences", "1000000", "--quiet")
	cmd.Stdout, cmd.Stderr = &said, &said
	begin := time.Now()
	err := cmd.Run()
	took := time.Since(begin)
	want := "EQUAL"
	if differing > 0 {
		want = fmt.Sprintf("DIFFERENT in %d rows", differing)
	}
	if !bytes.Contains(bytes.ReplaceAll(said.Bytes(), []byte(","), nil), []byte(want)) {
		return took, 0, fmt.Errorf("healer verify does not say %q: %w\n%s", want, err, said.Bytes())
	}
	usage, ok := cmd.ProcessState.SysUsage().(*syscall.Rusage)
	if !ok {
		return took, 0, errors.New("this system does not report a process's memory")
	}
	return took, float64(usage.Maxrss) / 1024, nil
}
