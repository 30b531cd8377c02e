package demo

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

// databaseURL is a node as an application knows it.
type databaseURL string

func (u databaseURL) Connect(ctx context.Context) (*pgx.Conn, error) {
	return pgx.Connect(ctx, string(u))
}

func (u databaseURL) exec(ctx context.Context, sql string) error {
	_, err := localpg.Column[int](ctx, u, sql)
	return err
}

func (u databaseURL) hasRow(ctx context.Context) error {
	_, err := localpg.Value[int](ctx, u, "select id from mine")
	return err
}

func (u databaseURL) refuses(ctx context.Context) error {
	if err := u.exec(ctx, "select 1"); !errors.Is(err, syscall.ECONNREFUSED) {
		return errors.Join(fmt.Errorf("%s refuses no connection", u), err)
	}
	return nil
}

// player is a user who knows only what the demo has printed.
type player struct{ nodes []databaseURL }

func (p *player) play(ctx context.Context, out *transcript) error {
	shown := func(text string) func(context.Context) error {
		return func(context.Context) error {
			if !strings.Contains(out.String(), text) {
				return fmt.Errorf("the demo has not printed %q", text)
			}
			return nil
		}
	}
	if err := localcluster.Await(ctx, shown("status --config")); err != nil {
		return err
	}
	printed := func(pattern string) string { return regexp.MustCompile(pattern).FindString(out.String()) }
	for _, m := range regexp.MustCompile(`export DATABASE_URL='(.*)'`).FindAllStringSubmatch(out.String(), -1) {
		p.nodes = append(p.nodes, databaseURL(m[1]))
	}
	if len(p.nodes) != 3 {
		return fmt.Errorf("the URLs are %v", p.nodes)
	}
	n1, kill := p.nodes[0], printed(`echo kill n1 .*`)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return errors.Join(
		open(ctx, printed(`http://\S+/`)),
		n1.exec(ctx, "create table mine (id bigserial primary key)"),
		n1.exec(ctx, "insert into mine default values"),
		localcluster.Await(ctx, p.nodes[1].hasRow),
		localcluster.Await(ctx, p.nodes[2].hasRow),
		paste(ctx, strings.Replace(kill, "kill n1", "kill n9", 1)),
		localcluster.Await(ctx, shown(`"kill n9" failed`)),
		paste(ctx, kill),
		localcluster.Await(ctx, n1.refuses),
		paste(ctx, printed(`echo start n1 .*`)),
		localcluster.Await(ctx, shown("start n1: done")),
		n1.hasRow(ctx),
	)
}

func paste(ctx context.Context, line string) error {
	if out, err := exec.CommandContext(ctx, "sh", "-c", line).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", line, err, out)
	}
	return nil
}

func open(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, response.Status)
	}
	return nil
}
