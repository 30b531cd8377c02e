package workload

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
)

// Connector opens sessions on a server, as a *localpg.Server does.
type Connector interface {
	Connect(ctx context.Context) (*pgx.Conn, error)
}

// Node is a server to write to.
type Node struct {
	Name string
	On   Connector
}

// Rates are the percentages of each kind of transaction; the rest transfers amounts
// between accounts. The zero value means only transfers.
type Rates struct {
	// Change: rows are inserted, changed and deleted, also those of other nodes.
	Change int `yaml:"change"`
	// Collide: a row is changed over the write of a lost node that not all survivors have
	// yet; while no node is lost, that is an ordinary change.
	Collide int `yaml:"collide"`
	// Large: a transaction of Options.LargeRows rows.
	Large int `yaml:"large"`
	// Prepared: a transaction in two phases. The servers need Settings.
	Prepared int `yaml:"prepared"`
	// Truncate: the table that only this node writes is truncated.
	Truncate int `yaml:"truncate"`
	// Read: the sums of all nodes' accounts, as this node has them.
	Read int `yaml:"read"`
	// Rollback: changes that are rolled back, completely or in part.
	Rollback int `yaml:"rollback"`
	// Buy: a purchase is inserted with its lines, all with serial keys. Amend: a line is added to one. Expire:
	// old ones are purged. These need the tables of ShopSchema, empty.
	Buy    int `yaml:"buy,omitempty"`
	Amend  int `yaml:"amend,omitempty"`
	Expire int `yaml:"expire,omitempty"`
}

// Options say who writes, and how much. All fields except Nodes have defaults.
type Options struct {
	Nodes []Node
	// Clients is how many write on each node; 2 when zero.
	Clients int
	// Pace is the pause of a client between two transactions; 10 ms when zero.
	Pace time.Duration
	// Seed makes the clients' choices repeatable, as far as the servers' answers are the
	// same.
	Seed uint64
	// Rates is DefaultRates when it is zero.
	Rates Rates
	// Rows is roughly how many rows are changed by all; 200 when zero.
	Rows int
	// LargeRows is the size of large transactions; 400 when zero.
	LargeRows int
	// OpLimit limits one transaction, so that a client notices a dead server; 5 s when
	// zero. The outcome of one that reaches it is unknown.
	OpLimit time.Duration
	// Sampling is how often each server is read while the clients run; 50 ms when zero.
	Sampling time.Duration
	// Start is the time from which the history counts; now when zero.
	Start time.Time
}

// DefaultRates returns a mixture in which every kind occurs within seconds.
func DefaultRates() Rates {
	return Rates{Change: 35, Collide: 15, Large: 1, Prepared: 4, Truncate: 1, Read: 4, Rollback: 5}
}

// complete checks the options and fills in the defaults.
func (o *Options) complete() error {
	if len(o.Nodes) == 0 {
		return errors.New("workload: nodes is empty: name at least one server to write to")
	}
	seen := map[string]bool{}
	for _, n := range o.Nodes {
		if n.Name == "" || n.On == nil || seen[n.Name] {
			return fmt.Errorf("workload: node %q: every node needs a name of its own and a server", n.Name)
		}
		seen[n.Name] = true
	}
	if o.Rates == (Rates{}) {
		o.Rates = DefaultRates()
	}
	if err := o.Rates.Validate(); err != nil {
		return err
	}
	if o.Start.IsZero() {
		o.Start = time.Now()
	}
	return cmp.Or(
		orDefault("clients", &o.Clients, 2),
		orDefault("rows", &o.Rows, 200),
		orDefault("large_rows", &o.LargeRows, 400),
		orDefault("pace", &o.Pace, 10*time.Millisecond),
		orDefault("op_limit", &o.OpLimit, 5*time.Second),
		orDefault("sampling", &o.Sampling, 50*time.Millisecond),
	)
}

// orDefault gives an option that is zero its default, and refuses one below.
func orDefault[T int | time.Duration](name string, value *T, standard T) error {
	*value = cmp.Or(*value, standard)
	if *value < 0 {
		return fmt.Errorf("workload: %s is %v: use a value above zero", name, *value)
	}
	return nil
}

// Validate returns an error for an impossible rate.
func (r Rates) Validate() error {
	sum := 0
	for _, f := range r.table() {
		if f.rate < 0 {
			return fmt.Errorf("workload: the rate %s is %d: use 0 to 100", f.kind, f.rate)
		}
		sum += f.rate
	}
	if sum > 100 {
		return fmt.Errorf("workload: the rates add up to %d: the sum must be at most 100", sum)
	}
	return nil
}

// rate is one kind of transactions and its share.
type rate struct {
	kind string
	rate int
}

func (r Rates) table() []rate {
	return []rate{
		{kindChange, r.Change},
		{kindCollide, r.Collide},
		{kindLarge, r.Large},
		{kindPrepared, r.Prepared},
		{kindTruncate, r.Truncate},
		{kindRead, r.Read},
		{kindRollback, r.Rollback},
		{kindBuy, r.Buy},
		{kindAmend, r.Amend},
		{kindExpire, r.Expire},
	}
}

// The kinds of transactions, as the history names them.
const (
	// kindOpen creates the accounts.
	kindOpen     = "open"
	kindTransfer = "transfer"
	kindChange   = "change"
	kindCollide  = "collide"
	kindLarge    = "large"
	kindPrepared = "prepared"
	kindTruncate = "truncate"
	kindRead     = "read"
	kindRollback = "rollback"
	kindBuy      = "buy"
	kindAmend    = "amend"
	kindExpire   = "expire"
	// These are made only when they are ordered.
	kindLoad  = "load"
	kindPurge = "purge"
)

// names returns the nodes' names.
func (o *Options) names() []string {
	all := make([]string, len(o.Nodes))
	for i, n := range o.Nodes {
		all[i] = n.Name
	}
	return all
}
