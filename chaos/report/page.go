package report

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	g "maragu.dev/gomponents"
	h "maragu.dev/gomponents/html"

	"healer/chaos/check"
	"healer/chaos/history"
	"healer/events"
	"healer/internal/text/htmldoc"
)

// Page is the HTML page of a run.
type Page struct {
	Title string
	// Facts are shown at the top, such as the seed and the command that repeats the run.
	Facts      [][2]string
	Run        check.Run
	Violations []check.Violation
	// Skipped are faults that were not made, with the reason.
	Skipped []string
}

// Write writes the page, as HTML without external files.
func (p Page) Write(w io.Writer) error {
	verdict := h.P(h.Class("good"), g.Text("No promise was broken."))
	if n := len(p.Violations); n == 1 {
		verdict = h.P(h.Class("bad"), g.Text("One promise was broken."))
	} else if n > 1 {
		verdict = h.P(h.Class("bad"), g.Textf("%d promises were broken.", n))
	}
	return htmldoc.Write(w, p.Title,
		h.H1(g.Text(p.Title)), verdict,
		g.If(len(p.Facts) > 0, htmldoc.Table(nil, g.Map(p.Facts, func(f [2]string) g.Node { return h.Tr(htmldoc.Cell(f[0]), htmldoc.Code(f[1])) }))),
		g.If(len(p.Violations) > 0, g.Group{h.H2(g.Text("Violations")), p.violations()}),
		g.Map(p.Skipped, func(s string) g.Node { return htmldoc.Dim(g.Text("Not made: " + s)) }),
		h.H2(g.Text("Timeline")), timelineOf(p.Run).svg(),
		g.If(len(p.Run.Samples) > 0, g.Group{
			h.H2(g.Text("Lag of each pair")),
			htmldoc.Dim(g.Text("Transactions that a node had not yet, of those that any node had.")), lagOf(p.Run).svg(),
		}),
		h.H2(g.Text("Faults")), p.faults(),
		g.If(len(p.Run.Transactions) > 0, g.Group{h.H2(g.Text("Clients")), p.clients()}),
		h.H2(g.Text("Losses")), p.healings(),
		h.H2(g.Text("Events")), p.events(),
	)
}

func (p Page) violations() g.Node {
	return htmldoc.Table(htmldoc.Headings("Checker", "What"), g.Map(p.Violations, func(v check.Violation) g.Node {
		what := htmldoc.Cell(v.Detail)
		if first, output, has := strings.Cut(v.Detail, "\n"); has {
			what = h.Td(g.Text(first), h.Pre(g.Text(output)))
		}
		return h.Tr(htmldoc.Toned("bad", v.Checker), what)
	}))
}

func (p Page) faults() g.Node {
	return htmldoc.Table(g.Group{htmldoc.Headings("Fault", "Of"), htmldoc.Number("From s"), htmldoc.Number("Until s"), htmldoc.Headings("Took away", "Note")},
		g.Map(p.Run.Faults, func(f history.FaultRecord) g.Node {
			lost := strings.Join(f.Lost, ", ")
			if f.CostsMajority {
				lost += " (the majority)"
			}
			return h.Tr(htmldoc.Cell(kindly(f.Kind)), htmldoc.Cell(f.Target), htmldoc.Figure(seconds(f.From)), htmldoc.Figure(seconds(f.Until)),
				htmldoc.Cell(lost), htmldoc.Cell(f.Note))
		}))
}

// clients renders the outcomes by kind of transaction.
func (p Page) clients() g.Node {
	by := groupBy(p.Run.Transactions, func(t history.Transaction) string { return t.Kind })
	figure := func(n int) g.Node { return htmldoc.Figure(fmt.Sprint(n)) }
	return htmldoc.Table(
		g.Group{htmldoc.Headings("Transaction"), htmldoc.Number("Committed"), htmldoc.Number("Failed"), htmldoc.Number("Unknown"), htmldoc.Number("Operations")},
		g.Map(slices.Sorted(maps.Keys(by)), func(k string) g.Node {
			ended, rows := map[history.Outcome]int{}, 0
			for _, t := range by[k] {
				ended[t.Outcome]++
				rows += len(t.Operations)
			}
			return h.Tr(htmldoc.Cell(k), figure(ended[history.Committed]), figure(ended[history.Failed]), figure(ended[history.Unknown]), figure(rows))
		}))
}

func (p Page) healings() g.Node {
	return htmldoc.Table(g.Group{
		htmldoc.Headings("Node", "By"), htmldoc.Number("Lasted ms"), htmldoc.Number("node.failed after ms"), htmldoc.Number("recovery.verified after ms"), htmldoc.Headings(""),
	}, g.Map(check.Healings(p.Run), func(x check.Healing) g.Node {
		figure := func(ms float64) g.Node {
			if ms == 0 {
				return htmldoc.Figure("")
			}
			return htmldoc.Figure(fmt.Sprintf("%.0f", ms))
		}
		note := ""
		if x.Refused {
			note = "refused"
		}
		return h.Tr(htmldoc.Cell(x.Node), htmldoc.Cell(kindly(x.Fault)), figure(x.LastedMS), figure(x.DetectedMS), figure(x.VerifiedMS), htmldoc.Cell(note))
	}))
}

// events renders all events except journal entries.
func (p Page) events() g.Node {
	shown := slices.DeleteFunc(slices.Clone(p.Run.Events), func(e events.Event) bool { return e.Kind() == events.JournalEntry })
	return htmldoc.Table(g.Group{htmldoc.Number("At s"), htmldoc.Headings("Kind", "Of", "By", "Data")}, g.Map(shown, func(e events.Event) g.Node {
		return h.Tr(htmldoc.Figure(seconds(e.Time.Sub(p.Run.Start))), htmldoc.Toned(tone(e), string(e.Kind())), htmldoc.Cell(e.Subject),
			htmldoc.Cell(e.Source[strings.LastIndex(e.Source, "/")+1:]), htmldoc.Cell(brief(e.Data)))
	}))
}

// brief returns the beginning of an event's data.
func brief(data json.RawMessage) string {
	const most = 240
	if len(data) > most {
		return string(data[:most]) + " ..."
	}
	return string(data)
}

// seconds renders a time of the run; empty if there is none.
func seconds(d time.Duration) string {
	if d == 0 {
		return ""
	}
	return fmt.Sprintf("%.3f", d.Seconds())
}

func tone(e events.Event) string {
	return map[events.Severity]string{events.Critical: "bad", events.Warning: "warn"}[e.Severity]
}
