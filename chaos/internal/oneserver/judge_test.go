package oneserver

import (
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"healer/chaos/history"
	"healer/chaos/internal/ledger"
)

const ms = time.Millisecond

// story is a history that a test writes. n1 is killed at 900 ms, and n2 takes over at 1 s.
type story struct{ History }

// write adds a transaction that takes 10 ms and is acknowledged.
func (s *story) write(token, node string, at time.Duration, t Transaction) {
	t.Token, t.Node, t.Began, t.Ended, t.Outcome = token, node, at, at+10*ms, history.Committed
	t.Put(ledger.Entries, token, node)
	s.Transactions = append(s.Transactions, t)
}

func (s *story) read(node string, at time.Duration, t Transaction) {
	t.Token, t.Node, t.Began, t.Ended, t.Outcome = "read", node, at, at+10*ms, history.Committed
	s.Transactions = append(s.Transactions, t)
}

func (s *story) of(token string) *Transaction {
	return &s.Transactions[slices.IndexFunc(s.Transactions, func(t Transaction) bool { return t.Token == token })]
}

// arrive applies transactions on all nodes.
func (s *story) arrive(tokens ...string) {
	for _, token := range tokens {
		t := s.of(token)
		for _, e := range s.Ends {
			e.Replay([]ledger.Transaction{t.Transaction})
			if t.Found != nil {
				e[register][t.Found.Key] = token
			}
		}
	}
}

func (s *story) everywhere(table, key, value string) {
	for _, e := range s.Ends {
		e.Put(table, key, value)
	}
}

func puts(table, key, value string) (t Transaction) {
	t.Put(table, key, value)
	return t
}

func deletesParent() Transaction {
	return Transaction{Transaction: ledger.Transaction{Deletes: []ledger.Row{{Table: parent, Key: "parent"}}}}
}

func finds(key, value string) Transaction {
	return Transaction{Found: &ledger.Row{Table: register, Key: key, Value: value}}
}

func transfer() Transaction {
	return Transaction{Transaction: ledger.Transaction{Adds: map[string]int64{"0": -5, "9": 5}}}
}

// failover is a sound history, in which all transactions of the old primary whose tokens begin with "lost" are gone.
func failover() *story {
	s := &story{History{Ends: map[string]ledger.Tables{}, Faults: []history.FaultRecord{
		{Kind: "link_cut", Target: "n1", From: 400 * ms, Made: 410 * ms, Until: 3000 * ms},
		{Kind: "node_kill", Target: "n1", From: 900 * ms, Made: 910 * ms, Until: 3000 * ms},
	}}}
	for _, n := range []string{"n1", "n2", "n3"} {
		s.Ends[n] = ledger.Tables{}
	}
	for i := range accounts {
		s.everywhere(account, strconv.Itoa(i), strconv.Itoa(opening))
	}
	for i := range registers {
		s.everywhere(register, strconv.Itoa(i), "")
	}
	s.write("transfer", "n1", 100*ms, transfer())
	s.write("parent", "n1", 120*ms, puts(parent, "parent", "1 of parent"))
	s.write("swap", "n1", 140*ms, finds("0", ""))
	had := map[string]bool{"transfer": true, "parent": true, "swap": true}
	s.Moves = []Move{{From: "n1", To: "n2", At: 1000 * ms, Had: map[string]map[string]bool{"n2": had, "n3": maps.Clone(had)}}}

	s.write("lost transfer", "n1", 500*ms, transfer())
	s.write("lost job", "n1", 520*ms, puts(job, "0", "lost job"))
	s.write("lost name", "n1", 540*ms, puts(name, "lost name", "user 0"))
	s.write("lost child", "n1", 560*ms, puts(child, "lost child", "1 of parent"))
	s.write("lost swap", "n1", 580*ms, finds("0", "swap"))
	s.read("n1", 600*ms, finds("0", "lost swap"))
	s.write("lost quiet swap", "n1", 620*ms, finds("1", ""))

	s.write("job", "n2", 1100*ms, puts(job, "0", "job"))
	s.write("name", "n2", 1120*ms, puts(name, "name", "user 0"))
	s.write("purge", "n2", 1140*ms, deletesParent())
	s.write("next swap", "n2", 1160*ms, finds("0", "swap"))
	s.read("n2", 1180*ms, finds("1", ""))
	s.read("n2", 1200*ms, Transaction{Audit: &Audit{Total: accounts * opening}})
	s.arrive("transfer", "parent", "swap", "job", "name", "purge", "next swap")
	return s
}

func TestJudge(t *testing.T) {
	// Without the allowance, the lost transactions have happened.
	unexcused := []string{"acknowledged", "succession", "job_once", "name_once", "linearizable"}
	for _, c := range []struct {
		name   string
		change func(*story)
		want   []string
	}{
		{"unsent transactions are gone", func(*story) {}, nil},
		{"so they are with one writer", func(s *story) { s.OneWriter = true }, nil},
		{"those without a conflict arrive late", func(s *story) { s.arrive("lost transfer", "lost quiet swap") }, nil},
		{"an unanswered commit has happened", func(s *story) { s.of("next swap").Outcome = history.Unknown }, nil},
		{"an unanswered commit has not happened", func(s *story) {
			s.write("open", "n2", 1300*ms, finds("0", "next swap"))
			s.of("open").Outcome = history.Unknown
		}, nil},
		{"a primary is killed after a refused switchover", func(s *story) {
			s.Faults = append(s.Faults, history.FaultRecord{Kind: "switchover", Target: "n1>n2", From: 700 * ms, Made: 800 * ms})
		}, nil},
		{"with a quorum none of them was answered", func(s *story) {
			for token := range s.unsent() {
				s.of(token).Outcome = history.Unknown
			}
			s.Quorum = true
		}, nil},

		{"a quorum loses them", func(s *story) { s.Quorum = true }, unexcused},
		{"one arrives late with one writer", func(s *story) { s.OneWriter = true; s.arrive("lost transfer") }, []string{"succession"}},
		{"a returned primary serves with one", func(s *story) {
			s.OneWriter = true
			had := map[string]bool{"lost transfer": true}
			for token := range s.Ends["n1"][ledger.Entries] {
				had[token] = true
			}
			s.Moves = append(s.Moves, Move{From: "n2", To: "n1", At: 9000 * ms, Had: map[string]map[string]bool{"n1": had}})
		}, []string{"succession"}},
		{"the returned node keeps one to itself", func(s *story) {
			s.Ends["n1"].Put(ledger.Entries, "lost quiet swap", "n1")
			s.Ends["n1"].Put(register, "1", "lost quiet swap")
		}, []string{"acknowledged", "linearizable"}},
		{"a switchover loses them", func(s *story) { s.Faults[1].Kind, s.Faults[1].Target = "switchover", "n1>n2" }, unexcused},
		{"SIGTERM loses them", func(s *story) { s.Faults[1].Kind = "agent_stop" }, unexcused},
		{"the role moves without a fault", func(s *story) { s.Faults = nil }, unexcused},
		{"the faults were another node's", func(s *story) { s.Faults[0].Target, s.Faults[1].Target = "n3", "n3" }, unexcused},
		{"a survivor had one", func(s *story) { s.Moves[0].Had["n3"]["lost transfer"] = true }, []string{"acknowledged", "succession"}},
		{"the new primary gets it only later", func(s *story) { delete(s.Moves[0].Had["n2"], "transfer") }, []string{"succession"}},
		{"the old primary goes on writing", func(s *story) {
			s.write("stale", "n1", 1500*ms, transfer())
			s.arrive("stale")
		}, []string{"succession"}},
		{"the new primary's commit is gone", func(s *story) { s.write("gone", "n2", 1500*ms, transfer()) }, []string{"acknowledged"}},
		{"a failed transaction is there", func(s *story) { s.of("job").Outcome = history.Failed }, []string{"acknowledged"}},
		{"half a transfer arrives", func(s *story) { s.everywhere(account, "9", "1010") }, []string{"whole", "total"}},
		{"only its row of the ledger arrives", func(s *story) { s.everywhere(ledger.Entries, "lost transfer", "n1") }, []string{"whole"}},
		{"one node keeps a deleted row", func(s *story) { s.Ends["n3"].Put(parent, "parent", "1 of parent") }, []string{"whole"}},
		{"a row is deleted twice", func(s *story) {
			s.write("again", "n2", 1500*ms, deletesParent())
			s.arrive("again")
		}, []string{"whole"}},
		{"a read has another total", func(s *story) { s.read("n2", 1500*ms, Transaction{Audit: &Audit{Total: 7}}) }, []string{"total"}},
		{"one node has a rolled-back row", func(s *story) {
			s.Ends["n3"].Put(draft, "job 1", undone)
		}, []string{"whole", "rolled_back"}},
		{"a read has a rolled-back row", func(s *story) {
			s.read("n2", 1500*ms, Transaction{Audit: &Audit{Total: accounts * opening, RolledBack: 1}})
		}, []string{"rolled_back"}},
		{"a row from before a savepoint is gone", func(s *story) {
			s.of("job").Put(draft, "job before", "kept")
		}, []string{"whole"}},
		{"a job runs twice", func(s *story) { s.arrive("lost job", "job") }, []string{"job_once"}},
		{"a name is given twice", func(s *story) { s.arrive("lost name") }, []string{"name_once"}},
		{"a serial number is given twice", func(s *story) {
			s.write("twin", "n2", 1500*ms, puts(parent, "twin", "1 of twin"))
			s.arrive("twin")
		}, []string{"serial"}},
		{"a sequence is behind", func(s *story) {
			s.write("twin", "n2", 1500*ms, Transaction{Code: uniqueViolation})
			s.of("twin").Outcome = history.Failed
		}, []string{"serial"}},
		{"a child arrives after the purge", func(s *story) { s.arrive("lost child") }, []string{"orphan"}},
		{"a read has an orphan", func(s *story) {
			s.read("n2", 1500*ms, Transaction{Audit: &Audit{Total: accounts * opening, Orphans: 1}})
		}, []string{"orphan"}},
		{"a late write replaces a newer one", func(s *story) { s.arrive("lost swap") }, []string{"linearizable"}},
		{"a read is stale", func(s *story) { s.read("n2", 1500*ms, finds("0", "swap")) }, []string{"linearizable"}},
		{"a lost write is read after the failover", func(s *story) { s.read("n1", 1500*ms, finds("0", "lost swap")) }, []string{"linearizable"}},
		{"a register ends with an old value", func(s *story) { s.everywhere(register, "0", "swap") }, []string{"linearizable"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := failover()
			c.change(s)
			found := Judge(s.History)
			var got []string
			for _, v := range found {
				got = append(got, v.Checker)
			}
			got = slices.Compact(got)
			if !slices.Equal(got, c.want) {
				t.Errorf("violated %v, want %v: %v", got, c.want, found)
			}
		})
	}
}

func TestUnsent(t *testing.T) {
	if acknowledged, unsent, lost := failover().Count(); acknowledged != 13 || unsent != 6 || lost != 6 {
		t.Errorf("of %d acknowledged writes %d have the allowance and %d are lost, want 13, 6 and 6", acknowledged, unsent, lost)
	}
}

// TestDirectClient: it may write on the next primary before HAProxy has found that, and must lose nothing.
func TestDirectClient(t *testing.T) {
	for _, c := range []struct{ direct, arrives, sound bool }{{true, true, true}, {false, true, false}, {true, false, false}} {
		s := failover()
		s.write("early", "n3", 2000*ms, Transaction{Direct: c.direct})
		if c.arrives {
			s.arrive("early")
		}
		if found := Judge(s.History); (len(found) == 0) != c.sound {
			t.Errorf("%+v: %v", c, found)
		}
	}
}

func TestPauseWithoutEnd(t *testing.T) {
	for lastError, want := range map[time.Duration]time.Duration{900 * ms: 480 * ms, 9170 * ms: 8000 * ms} {
		s := failover()
		s.LastError = lastError
		if got := s.Pause(); got != want {
			t.Errorf("with the last error at %s: %s, want %s", lastError, got, want)
		}
	}
}

func TestPauseBeforeTheFirstWrite(t *testing.T) {
	var s story
	s.write("first", "n2", 4990*ms, transfer())
	if got := s.Pause(); got != 5*time.Second {
		t.Errorf("%s, want 5s", got)
	}
}
