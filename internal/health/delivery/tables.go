package delivery

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"healer/internal/codes"
	"healer/internal/mesh"
	"healer/internal/subtables"
	"healer/postgres/engine"
	"healer/topology"
)

// Withheld is a table that a subscription has, and that the node does not publish to it.
type Withheld struct {
	Table topology.TableName `json:"table"`
	// Inherited is set if it was so when the link was first read. Then it is taken for a table that is replicated one way.
	Inherited bool `json:"inherited,omitempty"`
	// Faulty is since when other links have had it while this one has not; zero if none has.
	Faulty time.Time `json:"faulty,omitzero"`
}

// lookAtTables finds the tables whose changes do not pass a link.
func (w *Watch) lookAtTables(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookLimit)
	defer cancel()
	g, _ := w.o.Mesh()
	if n, _ := g.Seen.Node(w.node); !n.Reachable {
		return nil
	}
	own, held := w.outgoing(g), map[topology.TableName]bool{}
	unread := w.readOffers(ctx, g, own)
	stuck, err := w.readCopies(ctx, own, held)
	if err != nil {
		return err
	}
	unreceived := w.o.Unreceived()
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	for _, u := range unreceived {
		for _, t := range u.Tables {
			held[t] = true
			if u.From == w.node {
				w.miss(t, u.To, "its subscription did not include the table", now)
				if m := w.missed(t); m != nil {
					m.Since = now // another finding has said so up to now
				}
			}
		}
	}
	w.found["copies"], w.found["withheld"], w.held = stuck, w.withheldFindings(held, now), held
	w.save()
	return unread
}

// readOffers reads what the node publishes, after a change of the catalogs and for a link that is new.
func (w *Watch) readOffers(ctx context.Context, g, own *mesh.Group) error {
	native := slices.DeleteFunc(slices.Clone(own.Links), func(link engine.Pair) bool { _, native := subtables.Native(g, link); return !native })
	w.forget(g, native)
	began, catalogs := time.Now(), w.o.Catalogs()
	if began.Before(w.reread) || catalogs == w.catalogs && len(w.offers) == len(native) {
		return nil
	}
	offers, err := subtables.ReadOffers(ctx, own)
	all := offers
	if err == nil && slices.ContainsFunc(offers, func(o subtables.Offer) bool { return len(o.Withheld) > 0 }) {
		all, err = subtables.ReadOffers(ctx, g)
	}
	w.reread = began.Add(min(share*time.Since(began), w.patience))
	if err != nil {
		return err
	}
	w.catalogs = catalogs
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, o := range offers {
		w.takeOffer(o, o.Faulty(all), began)
	}
	return nil
}

// forget drops what was read of links that are out of use, and what was saved of nodes that have left the cluster.
func (w *Watch) forget(g *mesh.Group, native []engine.Pair) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.offers, func(_ string, o subtables.Offer) bool { return !slices.Contains(native, o.Pair) })
	maps.DeleteFunc(w.saved.Links, func(to string, _ Link) bool { return !slices.Contains(g.Names(), to) })
}

// takeOffer notes which tables are withheld, and which have been since the last reading.
func (w *Watch) takeOffer(o subtables.Offer, faulty []topology.TableName, now time.Time) {
	saved, known := w.saved.Links[o.To]
	before := map[topology.TableName]Withheld{}
	for _, t := range saved.Withheld {
		before[t.Table] = t
	}
	var link Link
	for _, name := range o.Withheld {
		t, old := before[name]
		delete(before, name)
		if !old {
			t = Withheld{Table: name, Inherited: !known}
		}
		if _, is := slices.BinarySearchFunc(faulty, name, topology.TableName.Compare); !is || t.Inherited {
			t.Faulty = time.Time{}
		} else if t.Faulty.IsZero() {
			t.Faulty = now.UTC()
		}
		link.Withheld = append(link.Withheld, t)
	}
	const why = "the table was temporarily not published"
	for _, t := range before {
		if o.Sent[t.Table] == nil || t.Faulty.IsZero() {
			t.Faulty = now
		}
		w.miss(t.Table, o.To, why, t.Faulty)
	}
	for name, was := range w.offers[o.To].Sent {
		if entries := o.Sent[name]; entries != nil && !o.Recorded[name] && !slices.ContainsFunc(entries, func(e string) bool { return slices.Contains(was, e) }) {
			w.miss(name, o.To, why, now)
		}
	}
	w.saved.Links[o.To], w.offers[o.To] = link, o
}

// withheldFindings also adds the tables to held.
func (w *Watch) withheldFindings(held map[topology.TableName]bool, now time.Time) (out []topology.Finding) {
	for _, to := range slices.Sorted(maps.Keys(w.offers)) {
		var tables []topology.TableName
		for _, t := range w.saved.Links[to].Withheld {
			if t.Faulty.IsZero() {
				continue
			}
			held[t.Table] = true
			if w.overdue(t.Faulty, now) {
				tables = append(tables, t.Table)
			}
		}
		if len(tables) > 0 {
			out = append(out, w.offers[to].Finding(tables))
		}
	}
	return out
}

// readCopies returns the findings about initial copies, and adds their tables to held.
func (w *Watch) readCopies(ctx context.Context, own *mesh.Group, held map[topology.TableName]bool) (out []topology.Finding, _ error) {
	tracks := map[string]*subtables.CopyProgress{}
	for _, link := range own.Links {
		copies, err := subtables.ReadCopies(ctx, own, link)
		if err != nil {
			return nil, err
		}
		for _, c := range copies.Tables {
			held[c.Table] = true
		}
		tracks[link.To] = w.copies[link.To]
		if tracks[link.To] == nil {
			tracks[link.To] = &subtables.CopyProgress{}
		}
		now := time.Now()
		stuck, failing := tracks[link.To].Take(copies, now, 2*w.patience)
		if len(stuck) == 0 {
			continue
		}
		out = append(out, copyFinding(link, stuck, failing))
		w.mu.Lock()
		for _, t := range stuck {
			w.miss(t, link.To, "the table's initial copy was stuck", now.Add(-w.patience))
		}
		w.mu.Unlock()
	}
	w.copies = tracks
	return out, nil
}

func copyFinding(link engine.Pair, tables []topology.TableName, failing bool) topology.Finding {
	f := codes.New("copy_stuck").Findingf("%s does not receive the changes that %s makes to %s: "+
		"the initial table copy ", link.To, link.From, subtables.Names(tables))
	if failing {
		f.Detail += "keeps failing"
		f.Remedy = "fix the error that the PostgreSQL log of " + link.To + " shows; for a duplicate key, delete no rows, but run: healer link refresh --dry-run"
	} else {
		f.Detail += "makes no progress"
		f.Remedy = fmt.Sprintf("the copy is waiting for an open transaction on %s, "+
			"or for a lock or a free worker (max_logical_replication_workers) on %s: check both", link.From, link.To)
	}
	return f
}

// save saves the state if it has changed. The lock is held.
func (w *Watch) save() {
	if !reflect.DeepEqual(w.saved, w.o.Saved) {
		w.o.Saved = Saved{Links: maps.Clone(w.saved.Links), Missed: slices.Clone(w.saved.Missed)}
		w.o.Save(w.o.Saved)
	}
}
