//go:build console

package console_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"

	"healer/api"
)

var shots = flag.String("shots", "", "save a screenshot of every scene in this folder")

// limit is the time limit of everything the browser does. It is only there to end a test
// that hangs.
const limit = time.Minute

// browser starts a headless Chromium.
func browser(t *testing.T) context.Context {
	t.Helper()
	path := ""
	for _, name := range []string{os.Getenv("CHROMIUM"), "chromium", "chromium-browser", "google-chrome"} {
		if p, err := exec.LookPath(name); err == nil && name != "" {
			path = p
			break
		}
	}
	if path == "" {
		t.Fatal("no browser: apt-get install chromium, or name one by CHROMIUM")
	}
	opts := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.ExecPath(path), chromedp.NoSandbox, chromedp.Flag("disable-dev-shm-usage", true), chromedp.WSURLReadTimeout(limit))
	ctx, stop := chromedp.NewExecAllocator(context.Background(), opts...)
	t.Cleanup(stop)
	ctx, end := chromedp.NewContext(ctx)
	t.Cleanup(end)
	if err := chromedp.Do(ctx); err != nil {
		t.Fatal(err)
	}
	return ctx
}

// tab is a browser tab. The test fails if the browser reports an error of a script or
// something that the security policy forbids.
type tab struct {
	t   *testing.T
	ctx context.Context
	// silent is set while the agent is stopped on purpose: errors are expected then.
	silent bool
}

func open(parent context.Context, t *testing.T, addr string, actions ...chromedp.Action[chromedp.Void]) *tab {
	t.Helper()
	ctx, end := chromedp.NewContext(parent)
	t.Cleanup(end)
	p := &tab{t: t, ctx: ctx}
	err := chromedp.Listen(ctx, func(ev any) {
		switch e := ev.(type) {
		case *runtime.EventExceptionThrown:
			t.Errorf("the page throws: %s", e.ExceptionDetails.Text+": "+describe(e.ExceptionDetails.Exception))
		case *log.EventEntryAdded:
			if !p.silent && e.Entry.Source != log.EntrySourceNetwork {
				t.Errorf("the browser complains: %s: %s", e.Entry.Source, e.Entry.Text)
			}
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	p.do(append(actions, chromedp.Navigate("http://"+addr+"/"))...)
	return p
}

func (p *tab) do(actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	if err := chromedp.Do(ctx, actions...); err != nil {
		p.t.Fatal(err)
	}
}

// got runs an action and returns its result.
func got[T any](p *tab, a chromedp.Action[T]) T {
	p.t.Helper()
	ctx, cancel := context.WithTimeout(p.ctx, limit)
	defer cancel()
	v, err := chromedp.Run(ctx, a)
	if err != nil {
		p.t.Fatal(err)
	}
	return v
}

// shows waits until the elements of a selector contain all the words.
func (p *tab) shows(selector string, words ...string) {
	p.t.Helper()
	deadline := time.Now().Add(limit)
	for {
		text := got(p, chromedp.Evaluate[string](fmt.Sprintf(`[...document.querySelectorAll(%q)].map((n) => n.textContent + ' ' + [...n.querySelectorAll('[aria-label]')].map((l) => l.getAttribute('aria-label')).join(' ')).join(' ')`, selector)))
		missing := ""
		for _, w := range words {
			if !strings.Contains(text, w) {
				missing = w
			}
		}
		if missing == "" {
			return
		}
		if time.Now().After(deadline) {
			p.t.Fatalf("%s does not show %q but %q", selector, missing, text)
		}
	}
}

// asks clicks a button until its dialog opens: a click may be lost while the page redraws.
func (p *tab) asks(button string) {
	p.t.Helper()
	deadline := time.Now().Add(limit)
	for !got(p, chromedp.Evaluate[bool](`document.querySelector('dialog').open`)) {
		if time.Now().After(deadline) {
			p.t.Fatalf("%s asks nothing", button)
		}
		p.do(chromedp.Click(button))
	}
}

// fill sets a field.
func (p *tab) fill(selector, value string) {
	p.t.Helper()
	p.truth("it is filled in", fmt.Sprintf(`(document.querySelector(%q).value = %q) !== null`, selector, value))
}

func (p *tab) truth(what, script string) {
	p.t.Helper()
	if !got(p, chromedp.Evaluate[bool](script)) {
		p.t.Errorf("it is not so: %s", what)
	}
}

// serve starts an agent's API with a scene.
func serve(t *testing.T, s *scene, token api.TokenSource) *api.Server {
	t.Helper()
	return serveWith(t, s, token, nil)
}

func serveWith(t *testing.T, s *scene, token, reader api.TokenSource) *api.Server {
	t.Helper()
	srv, err := api.New(api.Options{
		Addr: "127.0.0.1:0", Source: s, Recoveries: s, Plans: s, Events: s, Steering: s, Token: token, ReaderToken: reader, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), limit)
		defer cancel()
		_ = srv.Stop(ctx)
	})
	return srv
}

// TestScenes: every state is shown in words, on a desktop and on a phone, in the light and
// in the dark scheme. Nothing is wider than the screen, and every text has enough contrast.
func TestScenes(t *testing.T) {
	parent := browser(t)
	for name, s := range scenes() {
		srv := serve(t, s, nil)
		for _, screen := range []screen{{"desk", 1440, 900, "light"}, {"desk", 1440, 900, "dark"}, {"phone", 390, 844, "light"}, {"phone", 390, 844, "dark"}} {
			t.Run(name+"/"+screen.name+"/"+screen.scheme, func(t *testing.T) {
				p := open(parent, t, srv.Addr(), screen.emulate()...)
				for selector, words := range s.want {
					p.shows(selector, words...)
				}
				p.truth("the page is no wider than the screen", `document.documentElement.scrollWidth <= window.innerWidth`)
				p.truth("the page ends behind its foot", `document.documentElement.scrollHeight <= Math.max(window.innerHeight, Math.ceil(document.querySelector('footer').getBoundingClientRect().bottom + window.scrollY) + 4)`)
				if faint := got(p, chromedp.Evaluate[[]string](contrast)); len(faint) > 0 {
					t.Errorf("hard to read: %s", strings.Join(faint, "; "))
				}
				p.truth("the slots are folded away", `!document.querySelector('#slots').checkVisibility()`)
				p.shot(name, screen)
			})
		}
	}
}

// screen is a size and a colour scheme.
type screen struct {
	name          string
	width, height int64
	scheme        string
}

func (s screen) emulate() []chromedp.Action[chromedp.Void] {
	return []chromedp.Action[chromedp.Void]{
		chromedp.EmulateViewport(s.width, s.height),
		chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
			_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{Features: []*emulation.MediaFeature{
				{Name: "prefers-color-scheme", Value: s.scheme}, {Name: "prefers-reduced-motion", Value: "reduce"},
			}})
			return err
		}),
	}
}

// shot saves a screenshot, if they are asked for.
func (p *tab) shot(name string, s screen) {
	p.t.Helper()
	if *shots == "" {
		return
	}
	file := filepath.Join(*shots, strings.Join([]string{name, s.name, s.scheme}, "-")+".png")
	if err := os.WriteFile(file, got(p, chromedp.FullScreenshot(100)), 0o644); err != nil {
		p.t.Fatal(err)
	}
}

// contrast returns the texts whose contrast to their background is below 4.5, the limit of
// WCAG 2.
const contrast = `(() => {
  const parts = (c) => { const m = c.match(/[\d.]+/g).map(Number); return m.length > 3 ? m : [...m, 1]; };
  const light = (c) => { const [r, g, b] = c.slice(0, 3).map((v) => { v /= 255; return v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4; }); return 0.2126 * r + 0.7152 * g + 0.0722 * b; };
  const ground = (n) => { for (; n; n = n.parentElement) { const c = parts(getComputedStyle(n).backgroundColor); if (c[3] === 1) return c; } return [255, 255, 255, 1]; };
  const bad = new Set();
  const walk = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (walk.nextNode()) {
    const n = walk.currentNode.parentElement;
    if (!walk.currentNode.textContent.trim() || n.closest('.unseen, svg, noscript, dialog, [hidden], .stale > :not(.verdict), option')) continue;
    const a = light(parts(getComputedStyle(n).color)), b = light(ground(n));
    const ratio = (Math.max(a, b) + 0.05) / (Math.min(a, b) + 0.05);
    if (ratio < 4.5) bad.add(n.tagName + '.' + n.className + ' ' + ratio.toFixed(2) + ' ' + n.textContent.trim().slice(0, 30));
  }
  return [...bad];
})()`

// TestIncidents checks that the attempts and plans of one incident share an entry, and that only an open problem is red.
func TestIncidents(t *testing.T) {
	p := open(browser(t), t, serve(t, scenes()["incidents"], nil).Addr())
	p.shows("#past", "drop old objects on n2")
	entries := got(p, chromedp.Evaluate[[]string](`[...document.querySelectorAll('#past summary')].map((s) =>
		[...s.children].filter((c) => c.tagName !== 'TIME').map((c) => c.textContent.trim()).join(' '))`))
	want := []string{
		"applied Schema change from n1 · 2 retries", "applied Schema change from n1", "failed Stopped link n1 → n2 · 1 retry", "done Duplicate rows",
		"done Relayed link from n1", "rejoined Lost node n3", "rejoined Lost node n3 · 3 retries", "done Relayed link from n1",
	}
	if !slices.Equal(entries, want) {
		t.Errorf("the entries are\n%s", strings.Join(entries, "\n"))
	}
	p.truth("one entry is red", `document.querySelectorAll('#past .tag.bad').length === 1`)
	p.truth("an entry opens", `document.querySelectorAll('#past summary')[6].click() === undefined`)
	p.shows("#past details[open]", "replay n1 → n2", "3 earlier runs failed: n2: a session locks public.orders", "Rejoin of n3", "lift the fence on n1")
	p.shot("incident-open", screen{name: "desk", scheme: "light"})
}

// TestText: markup in the names and reasons of a cluster is shown as text.
func TestText(t *testing.T) {
	s := scenes()["refused"]
	evil := `<img src=x onerror="window.hit=1"><script>window.hit=1</script>`
	s.status.Cluster = evil
	s.status.Refusals[0].Why, s.status.Refusals[0].Remedy = evil, evil
	s.status.Nodes[2].Name, s.status.Nodes[2].Problem = evil, evil
	srv := serve(t, s, nil)
	p := open(browser(t), t, srv.Addr())
	p.shows("#verdict-body", evil)
	p.shows("#cluster", evil)
	p.shows("#nodes", evil)
	s.send(t, event{kind: "node.failed", node: evil, data: map[string]any{"reason": evil}})
	p.shows("#events", evil)
	p.truth("nothing of it is markup", `!window.hit && !document.querySelector('main img, main script')`)
}

// TestSteering: without the token nothing can be changed; with it the page steers the
// cluster. Reloading the page discards the token.
func TestSteering(t *testing.T) {
	s := scenes()["refused"]
	srv := serve(t, s, func() (string, error) { return "s3cret", nil })
	p := open(browser(t), t, srv.Addr())
	p.shows("#verdict-title", "A plan waits for you")
	p.asks("#verdict-body button")
	p.shows("dialog", "Steer this cluster")
	p.do(chromedp.SendKeys("dialog input", "wrong\r"))
	p.shows("dialog .problem", "has no token, or a wrong one")
	p.fill("dialog input", "")
	p.do(chromedp.SendKeys("dialog input", "s3cret\r"))
	p.shows("dialog", "Approve the recovery after the loss of n3", "Plan s2", "n2 gets what it lacks from n1", "n2 has all that n1 has of n3")
	p.do(chromedp.SendKeys("dialog input[name=reason]", "looked at it"), chromedp.Click("dialog button.go"))
	p.shows("#steering-said", "approved")
	p.asks("#steering-body button")
	p.fill("dialog select", "30m")
	p.do(chromedp.Click("dialog button.go"))
	p.shows("#steering-said", "paused")
	if got := s.orderList(); got != "approve r3 s2 looked at it, pause 30m0s" {
		t.Errorf("the steering calls are %q", got)
	}
	p.do(chromedp.Reload())
	p.shows("#unlock", "Steer")
	p.truth("the token is nowhere", `localStorage.length + sessionStorage.length + document.cookie.length === 0`)
	p.shows("#verdict-body", "Review the plan")
	p.asks("#verdict-body button")
	p.shows("dialog", "Steer this cluster")
}

// TestChoices: each button shows what it decides, as text, and sends the order for exactly that.
func TestChoices(t *testing.T) {
	parent := browser(t)
	const markup = `<img src=x onerror="window.hit=1">`
	for _, screen := range []screen{{"desk", 1440, 900, "light"}, {"phone", 390, 844, "dark"}} {
		s := scenes()["choices"]
		s.status.HeldRepairs[0].Why += markup
		s.status.Refusals[2].Why += markup
		s.plans[0].Steps[1].Then += markup
		p := open(parent, t, serve(t, s, func() (string, error) { return "s3cret", nil }).Addr(), screen.emulate()...)
		p.shows("#verdict-body", "Keep the rows of n2")
		p.asks("#unlock")
		p.do(chromedp.SendKeys("dialog input", "s3cret\r"))
		p.shows("#unlock", "Lock")
		p.shot("buttons", screen)
		for key, words := range map[string]string{
			"keep c1 n2": "healer link heal --keep n2 --table public.users --dry-run --show-values",
			"repair h1":  "4100 of its 9000 rows", "approve d1": "ADD COLUMN phone text;\nCREATE TABLE",
		} {
			p.truth("there is a button", fmt.Sprintf(`document.querySelector('[data-key=%q]').click() === undefined`, key))
			p.shows("dialog[open]", words, markup)
			p.truth("nothing of it is markup", `!window.hit && !document.querySelector('main img, dialog img')`)
			p.shot("dialog-"+strings.Fields(key)[0], screen)
			p.do(chromedp.Click("dialog button.go"))
			p.shows("dialog:not([open])", words)
		}
		got := strings.Split(s.orderList(), ", ")
		slices.Sort(got)
		if !slices.Equal(got, []string{"approve d1 s7", "approve h1", "keep n2 c1"}) {
			t.Errorf("the steering calls are %q", got)
		}
	}
}

// TestSteeringIsOff: if the agent has neither a token nor a CA of operators, the page says
// that nothing can be changed, and why.
func TestSteeringIsOff(t *testing.T) {
	srv := serve(t, scenes()["refused"], nil)
	p := open(browser(t), t, srv.Addr())
	p.shows("#verdict-title", "A plan waits for you")
	p.shows("#verdict-body", "Nobody can approve it yet")
	p.shows("#steering-off", "api.token_file")
	p.truth("there is no button to approve", `!document.querySelector('#verdict button')`)
	p.truth("the button is off, and says why", `document.querySelector('#unlock').disabled && document.querySelector('#unlock').getAttribute('aria-describedby') === 'steering-off'`)
}

func TestReadingNeedsAToken(t *testing.T) {
	srv := serveWith(t, scenes()["refused"], nil, func() (string, error) { return "r3ader", nil })
	p := open(browser(t), t, srv.Addr())
	p.shows("dialog", "The token for reading")
	p.do(chromedp.SendKeys("dialog input", "wrong\r"))
	p.shows("dialog .problem", "reading needs a token")
	p.fill("dialog input", "")
	p.do(chromedp.SendKeys("dialog input", "r3ader\r"))
	p.shows("#verdict-title", "A plan waits for you")
	p.shows("#link.good", "live")
}

// TestSilence: when the agent stops the page says so and since when. When the agent is back
// the page continues without a reload.
func TestSilence(t *testing.T) {
	s := scenes()["healthy"]
	srv := serve(t, s, nil)
	p := open(browser(t), t, srv.Addr())
	p.shows("#verdict-title", "Healthy")
	p.shows("#link", "live")
	p.silent = true
	addr := srv.Addr()
	if err := srv.Stop(context.Background()); err != nil {
		t.Fatal(err)
	}
	p.shows("#verdict-title", "does not answer")
	p.shows("#link", "no answer")
	p.shot("silent", screen{name: "desk", scheme: "light"})
	again, err := api.New(api.Options{Addr: addr, Source: s, Recoveries: s, Events: s, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = again.Stop(context.Background()) })
	p.shows("#verdict-title", "Healthy")
	p.shows("#link", "live")
	s.send(t, event{kind: "slot.at_risk", node: "n2", data: map[string]any{"reason": "much WAL"}})
	p.shows("#events", "slot.at_risk", "much WAL")
	p.shows("#news", "slot.at_risk")
}

// TestKeyboard: the page has landmarks, labels and names for screen readers, and its links
// and buttons can be reached by the keyboard.
func TestKeyboard(t *testing.T) {
	srv := serve(t, scenes()["healing"], func() (string, error) { return "s3cret", nil })
	p := open(browser(t), t, srv.Addr())
	p.shows("#verdict-title", "Healing the loss of n3")
	p.shows("#past", "Lost node n2")
	p.truth("there are landmarks", `document.querySelectorAll('header, main, footer').length === 3 && document.querySelectorAll('h1').length === 1`)
	p.truth("every table has a caption and heads", `[...document.querySelectorAll('table')].every((t) => t.caption && t.querySelector('th[scope=col]'))`)
	p.truth("every picture has a name", `[...document.querySelectorAll('svg[role=img]')].every((s) => s.getAttribute('aria-label')) && document.querySelectorAll('svg[role=img]').length > 3`)
	p.truth("every field has a label", `[...document.querySelectorAll('select, input')].every((f) => f.labels.length > 0)`)
	var reached []string
	for range 12 {
		p.do(chromedp.KeyEvent("\t"))
		at := got(p, chromedp.Evaluate[string](`(document.activeElement.textContent || '').trim().slice(0, 20) + '|' + getComputedStyle(document.activeElement).outlineStyle`))
		reached = append(reached, at)
	}
	all := strings.Join(reached, "\n")
	for _, want := range []string{"Skip to the verdict|solid", "Steer…|solid"} {
		if !strings.Contains(all, want) {
			t.Errorf("the keyboard does not reach %s:\n%s", want, all)
		}
	}
}

func describe(o *runtime.RemoteObject) string {
	if o == nil {
		return ""
	}
	return o.Description
}
