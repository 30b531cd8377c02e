package ledger

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"

	"healer/chaos/internal/session"
)

// The tables of which this package knows. An application may call them otherwise on its servers.
const (
	// Entries is the ledger. Its keys are the tokens of transactions.
	Entries = "ledger"
	// Accounts has the balances to which transactions add.
	Accounts = "account"
)

// Row is one row.
type Row struct {
	Table string `json:"table"`
	Key   string `json:"key"`
	Value string `json:"value,omitempty"`
}

// Transaction is one that says what it has changed.
type Transaction struct {
	Token string `json:"token"`
	Kind  string `json:"kind"`
	Attempt

	// Puts are the rows that it has made, its row of the ledger among them; Deletes those that it has removed.
	Puts    []Row `json:"puts,omitempty"`
	Deletes []Row `json:"deletes,omitempty"`
	// Adds is what it has added to each account.
	Adds map[string]int64 `json:"adds,omitempty"`
}

// Put records a row that it has made.
func (t *Transaction) Put(table, key, value string) { t.Puts = append(t.Puts, Row{table, key, value}) }

func (t Transaction) String() string {
	return fmt.Sprintf("%s %s (%s on %s at %s)", t.Kind, t.Token, t.Outcome, t.Node, t.Ended.Round(time.Millisecond))
}

// Tables has the values by table and key.
type Tables map[string]map[string]string

// Put inserts or replaces a row.
func (t Tables) Put(table, key, value string) {
	if t[table] == nil {
		t[table] = map[string]string{}
	}
	t[table][key] = value
}

// Has reports whether the ledger has a transaction.
func (t Tables) Has(token string) bool {
	_, has := t[Entries][token]
	return has
}

// Select adds the rows of a query, which selects table, key and value.
func (t Tables) Select(ctx context.Context, conn *pgx.Conn, sql string) error {
	rows, err := pgx.CollectRows(session.Query(ctx, conn, sql), pgx.RowToStructByPos[Row])
	for _, r := range rows {
		t.Put(r.Table, r.Key, r.Value)
	}
	return err
}

// Replay changes the tables as one server would, and returns the deletions that have nothing to delete. The order of
// the transactions does not matter: a row is put once and deleted once, and sums commute.
func (t Tables) Replay(all []Transaction) (wrong []string) {
	for _, x := range all {
		for _, r := range x.Puts {
			t.Put(r.Table, r.Key, r.Value)
		}
		for key, amount := range x.Adds {
			balance, _ := strconv.ParseInt(t[Accounts][key], 10, 64) // 0 for a new account
			t.Put(Accounts, key, strconv.FormatInt(balance+amount, 10))
		}
	}
	for _, x := range all {
		for _, r := range x.Deletes {
			if _, has := t[r.Table][r.Key]; !has {
				wrong = append(wrong, fmt.Sprintf("%s has deleted %s %s, which was never made, or deleted by another too", x, r.Table, r.Key))
			}
			delete(t[r.Table], r.Key)
		}
	}
	return wrong
}

// Show returns the value of a row in quotes, or says that it is absent.
func (t Tables) Show(table, key string) string {
	if value, has := t[table][key]; has {
		return strconv.Quote(value)
	}
	return "absent"
}

// Differences returns the rows of a table that are not as wanted, each with a description as its value.
func (t Tables) Differences(want Tables, table string) (all []Row) {
	keys := slices.AppendSeq(slices.Collect(maps.Keys(t[table])), maps.Keys(want[table]))
	slices.Sort(keys)
	for _, key := range slices.Compact(keys) {
		if is, should := t.Show(table, key), want.Show(table, key); is != should {
			all = append(all, Row{table, key, fmt.Sprintf("%s %s is %s, and the transactions make it %s", table, key, is, should)})
		}
	}
	return all
}
