package mutants

// Mutant is a deliberate bug.
type Mutant struct {
	Name string
	// What it does wrong, for the documentation.
	What string
	// Plot is the only plot that concerns it; empty when others may provoke it as well.
	Plot string
	// Quorum: it concerns only clients of a primary with commit: quorum.
	Quorum bool
	edits  []edit
}

// edit replaces a text that the file has exactly once.
type edit struct{ file, old, with string }

// All returns all mutants.
func All() []Mutant {
	return []Mutant{
		{Name: "skip_last", What: "the filter by origin ends one LSN before the watermark", edits: []edit{
			{"internal/data/carry/replay/gap.go", `lsn > g.Floor && lsn <= g.Watermark`, `lsn > g.Floor && lsn < g.Watermark`},
		}},
		{Name: "apply_twice", What: "a recovery that is resumed applies the whole gap again", Plot: "healer", edits: []edit{
			{"internal/data/carry/replay/replay.go", `r.tx.apply = r.tx.inGap && tx.OriginLSN > r.applied`, `r.tx.apply = r.tx.inGap`},
		}},
		{Name: "ignore_fence", What: "a recovery fences nobody off", edits: []edit{
			{
				"internal/workflow/recovery/fence.go", `func (r *Run) checkFence(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {`,
				`func (r *Run) checkFence(ctx context.Context, p planner.Plan, s planner.Step) (bool, string, error) {
					if p.Node != "" { return true, "let it be", nil }`,
			},
			{"planner/survivor.go", `s.fenced = marked && !sub.Enabled`, `s.fenced = true || !sub.Enabled`},
		}},
		{Name: "advance_too_far", What: "recovery slots advance whatever their peers lack", edits: []edit{
			{"keeper/history.go", `missing := lacking(p, peer)`, `missing := lacking(p, peer)[:0]`},
		}},
		{Name: "no_origin", What: "transactions are applied without an origin, so that the mesh forwards them", edits: []edit{
			{"internal/data/carry/apply/session.go", `pg_catalog.pg_replication_origin_session_setup($1),`, `'',`},
			{"internal/data/carry/apply/session.go", `origin_session_progress(false)`, `origin_progress($1, false)`},
			{"internal/data/carry/apply/session.go", `origin_session_progress(" + `, `origin_progress(" + db.QuoteLiteral(s.Target.OriginName) + ", " + `},
			{"internal/data/carry/apply/session.go", `func progressSQL(`, `func (s *Session) progressSQL(`},
			{"internal/data/carry/apply/session.go", `progressSQL(true)`, `s.progressSQL(true)`},
			{"internal/data/carry/apply/session.go", `progressSQL(false)`, `s.progressSQL(false)`},
			{
				"internal/data/carry/apply/session.go", `SELECT pg_catalog.pg_replication_origin_xact_setup('%s', '%s');`,
				"SELECT pg_catalog.pg_replication_origin_advance(`+db.QuoteLiteral(s.Target.OriginName)+`, '%s'), '%s';",
			},
			{"internal/data/carry/apply/apply.go", `"SELECT pg_catalog.pg_replication_origin_xact_setup($1, $2)"`, `"SELECT $1::pg_lsn, $2::timestamptz"`},
			{
				"internal/data/carry/apply/program.go", `healer_ok := pg_catalog.pg_replication_origin_xact_setup(healer_lsn, healer_at) IS NULL;`,
				`healer_ok := healer_lsn IS NOT NULL AND healer_at IS NOT NULL;`,
			},
			{"internal/data/carry/apply/copying.go", `"SELECT pg_catalog.pg_replication_origin_xact_setup('%s', '%s');`, `"SELECT '%s', '%s';`},
		}},
		{Name: "own_time", What: "transactions that are carried many at a time get the time of the recovery, not that of their commit", edits: []edit{
			{
				"internal/data/carry/apply/program.go", `pg_replication_origin_xact_setup(healer_lsn, healer_at)`,
				`pg_replication_origin_xact_setup(healer_lsn, healer_at + (pg_catalog.clock_timestamp() - healer_at))`,
			},
		}},
		{Name: "drop_barrier", What: "nobody waits for what is on its way between the survivors", Plot: "late", edits: []edit{
			{
				"postgres/engine/barrier.go", `func (e *Engine) Barrier(ctx context.Context, pairs []Pair) error {`,
				`func (e *Engine) Barrier(ctx context.Context, pairs []Pair) error {
					if len(pairs) > 0 { return nil }`,
			},
		}},
		{Name: "no_compare", What: "the rows that the gap touched are not compared, nor any when the node returns", edits: []edit{
			{"internal/workflow/recovery/verify.go", `report, err := r.compare(ctx, p, touched)`, `report, err := compared{}, error(nil)`},
			// Rows are judged at the end of a run, when this comparison would have repaired them.
			{"internal/workflow/rejoin/compare.go", `r.compareAfterTerms(ctx, c)`, `rowsync.Outcome{}, true, nil`},
		}},
		{Name: "oldest_wins", What: "of two versions of a row the older one wins", Plot: "late", edits: []edit{
			{"internal/data/compare/conflict/claim.go", `return a.beats(b)`, `return b.beats(a)`},
		}},
		{Name: "leak_clone", What: "the clone of a recovery slot is not dropped", edits: []edit{
			{"internal/workflow/gap/clone.go", `if err := r.engine.DropSlot(ctx, s.Node, slot.Name); err != nil {`, `if err := error(nil); err != nil {`},
		}},
		{Name: "no_majority", What: "one member alone judges", Plot: "majority", edits: []edit{
			{"detector/decide.go", `return len(j.voters)/2 + 1`, `return 1`},
		}},
		{Name: "many_ids", What: "an event's id depends on who reports it", edits: []edit{
			{"events/event.go", `SpecVersion: "1.0", ID: f.ID(),`, `SpecVersion: "1.0", ID: Hash(f.ID(), agent),`},
		}},
		{Name: "two_appliers", What: "every agent acts, and the right to apply is shared: who finds the origin taken waits for it", edits: []edit{
			{"planner/world.go", `return len(order) > 0 && order[0] == w.Self`, `return len(order) > 0`},
			{"internal/data/carry/apply/session.go", `pg_try_advisory_lock('%d'`, `pg_try_advisory_lock_shared('%d'`},
			{
				"internal/data/carry/apply/session.go", `return s.originFault(taken.Err)`,
				`if _, werr := db.Query(ctx, s.conn, "SELECT pg_catalog.pg_sleep(0.05)"); werr != nil {
					return s.originFault(taken.Err)
				}
				return s.acquire(ctx)`,
			},
			{"planner/recovery.go", `if slices.Contains(s.Applying, p.Node) {`, `if slices.Contains(s.Applying, p.Node) && t.Node == "" {`},
		}},
		// Each check alone keeps the successor from serving: its own quorum includes a node that has the last commit.
		{Name: "serve_early", What: "a new primary serves while the nodes that have confirmed the last commits are away", Quorum: true, edits: []edit{
			{"internal/primary/role/takeover.go", `for _, old := range lost {`, `for _, old := range lost[:0] {`},
			{"internal/primary/role/takeover.go", `return s.reading.needed`, `return 0`},
			{"internal/primary/role/writable.go", `return s.reading.lacking`, `return ""`},
		}},
		{Name: "untold", What: "a verified recovery is not told of", edits: []edit{
			{
				"executor/announce.go", "func (r *run) announceVerified() {\n\tif len(r.plan.Lanes) == 0 {",
				"func (r *run) announceVerified() {\n\tif r.plan.Node != \"\" {",
			},
		}},
	}
}
