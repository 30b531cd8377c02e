//go:build console

// Command picture kills a node of a real cluster, and photographs a survivor's console while the gap is replayed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/chromedp/chromedp"

	"healer/internal/bench/bench"
	"healer/internal/lab/localcluster"
	"healer/internal/lab/localpg"
)

const (
	source, laggard, lost = "n1", "n2", "n3"
	// gapSQL commits so much that the page is drawn anew during the replay.
	gapSQL = `DO $$ BEGIN FOR i IN 0..49999 LOOP
		INSERT INTO orders SELECT i * 8 + n, md5(n::text) FROM generate_series(1, 8) n; COMMIT; END LOOP; END $$`
	// replaying is true once the page shows that step at work.
	replaying = `[...document.querySelectorAll('#running li.live .what')].some((step) => step.textContent.startsWith('replay'))`
	limit     = 5 * time.Minute
)

func main() { bench.Main(run) }

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	flags := flag.NewFlagSet("picture", flag.ContinueOnError)
	program := flags.String("program", "bin/healer", "the healer that is shown")
	file := flags.String("out", "docs/console-healing.png", "the file for the picture")
	if err := flags.Parse(args); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	agents := bench.Agents(*program)
	agents.Name = "shop"
	c, err := localcluster.Start(ctx, localpg.Options{Links: true, Schema: []string{"CREATE TABLE orders (id int PRIMARY KEY, item text)"}}, agents)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	if err := bench.StartAgents(ctx, c); err != nil {
		return err
	}
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox, chromedp.WSURLReadTimeout(time.Minute))
	browser, closeBrowser := chromedp.NewExecAllocator(ctx, options...)
	defer closeBrowser()
	tab, closeTab := chromedp.NewContext(browser)
	defer closeTab()
	if err := chromedp.Do(tab, chromedp.EmulateViewport(1440, 900), chromedp.Navigate("http://"+c.Addr(source).API)); err != nil {
		return fmt.Errorf("open the console in Chromium, which make packages installs: %w", err)
	}
	if err := loseWithAGap(ctx, c); err != nil {
		return err
	}
	if _, err := chromedp.Run(tab, chromedp.Poll[bool](replaying, chromedp.WithPollingTimeout(time.Minute))); err != nil {
		return fmt.Errorf("the console has shown no replay: %w%s", err, c.Tails(10))
	}
	picture, err := chromedp.Run(tab, chromedp.FullScreenshot(100))
	if err != nil {
		return err
	}
	fmt.Fprintln(out, *file)
	return os.WriteFile(*file, picture, 0o600)
}

func loseWithAGap(ctx context.Context, c *localcluster.Cluster) error {
	link := c.Mesh.Link(lost, laggard)
	link.Cut()
	if _, err := c.Mesh.Node(lost).Exec(ctx, gapSQL); err != nil {
		return err
	}
	if err := c.Mesh.WaitCaughtUp(ctx, source, lost); err != nil {
		return err
	}
	if err := c.KillNode(ctx, lost); err != nil {
		return err
	}
	link.Sever() // so that what the link has held back never arrives
	return link.Heal()
}
