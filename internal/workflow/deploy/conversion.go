package deploy

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/jackc/pgx/v5/pgconn"

	"healer/internal/data/db"
)

// conversion says how a column's new values follow from the old ones. One way is set at most.
type conversion struct {
	// Cast is the plain one.
	Cast bool `json:"cast,omitempty"`
	// Times is a factor, and Over a divisor after which the remainder is dropped.
	Times float64 `json:"times,omitempty"`
	Over  float64 `json:"over,omitempty"`
	// Rounds is set if a value that was only cast has lost digits, so that it cannot be converted any more.
	Rounds bool `json:"rounds,omitempty"`
	// In is the time zone in which times without one are read, and Of that in which times with one are shown.
	In string `json:"in,omitempty"`
	Of string `json:"of,omitempty"`
	// Values has the new value by the label of each old one, or that of all by anyValue.
	Values map[string]*string `json:"values,omitempty"`
}

const anyValue = "*"

// label is a value as a text that is never NULL; labelOf is the same in SQL, where it calls no cast of a user's.
func label(value []byte) string {
	if value == nil {
		return "n"
	}
	return "v" + string(value)
}

func labelOf(value string) string {
	return fmt.Sprintf("CASE WHEN num_nulls(%s) > 0 THEN 'n' ELSE format('v%%s', %[1]s) END", value)
}

func (k conversion) constant() bool {
	_, all := k.Values[anyValue]
	return all
}

// of is the new value for an old one, as SQL. It has yet to be cast to the new type.
func (k conversion) of(old string) string {
	number := func(n float64) string { return strconv.FormatFloat(n, 'f', -1, 64) }
	switch {
	case k.Times != 0:
		return fmt.Sprintf("(%s::numeric * %s)", old, number(k.Times))
	case k.Over != 0:
		return fmt.Sprintf("div(%s::numeric, %s)", old, number(k.Over))
	case k.In != "":
		return fmt.Sprintf("timezone(%s, %s::timestamp)", db.QuoteLiteral(k.In), old)
	case k.Of != "":
		return fmt.Sprintf("timezone(%s, %s)", db.QuoteLiteral(k.Of), old)
	case k.constant():
		return fmt.Sprintf("(%s ->> '%s')", k.table(), anyValue)
	case k.Cast:
		return old
	}
	return fmt.Sprintf("(%s ->> %s)", k.table(), labelOf(old))
}

// covers is the condition that it knows the new value for an old one.
func (k conversion) covers(old string) string {
	if k.calculates() || k.constant() {
		return "true"
	}
	return fmt.Sprintf("%s ? %s", k.table(), labelOf(old))
}

// product is what its factor makes of the number with a label; nil if there is no such factor or number.
func (k conversion) product(old string) *big.Rat {
	n, isNumber := new(big.Rat).SetString(strings.TrimPrefix(old, "v"))
	if k.Times == 0 || !isNumber {
		return nil
	}
	factor, _ := new(big.Rat).SetString(strconv.FormatFloat(k.Times, 'f', -1, 64))
	return n.Mul(n, factor)
}

// scales reports whether its factor makes one number of another. Both are labels.
func (k conversion) scales(old, now string) bool {
	want := k.product(old)
	has, isNumber := new(big.Rat).SetString(strings.TrimPrefix(now, "v"))
	return want != nil && isNumber && want.Cmp(has) == 0
}

// times is product as a value, if that is whole, so that no type rounds it.
func (k conversion) times(old string) (_ []byte, ok bool) {
	if n := k.product(old); n != nil && n.IsInt() {
		return []byte(n.RatString()), true
	}
	return nil, false
}

func (k conversion) calculates() bool {
	return k.Cast || k.Times != 0 || k.Over != 0 || k.In != "" || k.Of != ""
}

func (k conversion) table() string {
	text, _ := json.Marshal(k.Values) //nolint:errchkjson // strings
	return db.QuoteLiteral(string(text)) + "::jsonb"
}

// witnesses are rows that no client has written since a column was changed: each has the old value, the new one, and whether
// it was written so shortly before that a conflict may be unsettled.
type witnesses struct {
	pairs db.Rows
	// from and to are the types. conn is a session with db.TextSettings.
	from, to string
	conn     *pgconn.PgConn
}

// telling reports whether an old value can show a conversion: most leave NULL and 0 as they are.
func telling(old []byte) bool {
	n, err := strconv.ParseFloat(string(old), 64)
	return old != nil && (err != nil || n != 0)
}

func (w witnesses) tell() bool {
	return slices.ContainsFunc(w.pairs, func(p [][]byte) bool { return telling(p[0]) })
}

func (w witnesses) unchanged() bool {
	return !slices.ContainsFunc(w.pairs, func(p [][]byte) bool { return label(p[0]) != label(p[1]) })
}

// explainedBy reports whether a conversion gives each old value its new one, except in a few rows that may be in conflict.
func (w witnesses) explainedBy(ctx context.Context, k conversion) (bool, error) {
	if !builtIn(w.from) || !builtIn(w.to) { // these are cast through their texts
		return k.Cast && w.unchanged(), nil
	}
	got, err := db.Query(ctx, w.conn, fmt.Sprintf("SELECT count(*) <= %d AND bool_and(unsettled IS NOT DISTINCT FROM 't') IS NOT FALSE FROM %s c",
		len(w.pairs)/10, w.contradicting(k.of("w.old::"+w.from))))
	if rejected(err) {
		return false, nil
	}
	return err == nil && db.IsTrue(got[0][0]), err
}

// contradicting selects the witnesses whose new value is not that of an expression.
func (w witnesses) contradicting(converted string) string {
	return fmt.Sprintf(`(SELECT unsettled FROM %s w(old, new, unsettled) WHERE (%s)::%s::text COLLATE "C" IS DISTINCT FROM w.new::%[3]s::text)`, unnested(w.pairs), converted, w.to)
}

// calculation returns the first of some conversions, or else of those by a round factor, that explains the witnesses.
func (w witnesses) calculation(ctx context.Context, first ...conversion) (conversion, error) {
	if !w.tell() {
		return conversion{}, nil
	}
	for _, k := range append(first, w.factors()...) {
		if explained, err := w.explainedBy(ctx, k); explained || err != nil {
			return k, err
		}
	}
	return conversion{}, nil
}

// factors are the changes of a unit that fit the largest witness.
func (w witnesses) factors() (out []conversion) {
	var old, now float64
	for _, p := range w.pairs {
		a, _ := strconv.ParseFloat(string(p[0]), 64) // 0 if it is no number
		if b, _ := strconv.ParseFloat(string(p[1]), 64); math.Abs(a) > old {
			old, now = math.Abs(a), math.Abs(b)
		}
	}
	near := func(factor float64) bool { return now != 0 && math.Abs(old*factor-now) < 1+now/1000 }
	for _, unit := range []float64{10, 100, 1e3, 1e4, 1e6, 1e8, 1e9, 60, 3600, 86400, 1 << 10, 1 << 20} {
		if near(unit) {
			out = append(out, conversion{Times: unit})
		}
		if near(1 / unit) {
			out = append(out, conversion{Times: 1 / unit}, conversion{Over: unit})
		}
	}
	return out
}

// inZone is the cast in a time zone; ok is false if the types need none.
func (w witnesses) inZone(zone string) (_ conversion, ok bool) {
	zoned := func(name string) bool {
		return strings.HasPrefix(name, "timestamp") && strings.HasSuffix(name, "with time zone")
	}
	local := func(name string) bool { return name == "date" || strings.HasSuffix(name, "without time zone") }
	if zoned(w.from) && local(w.to) {
		return conversion{Of: zone}, true
	}
	return conversion{In: zone}, local(w.from) && zoned(w.to)
}

// zones returns all time zones in which the cast explains the witnesses.
func (w witnesses) zones(ctx context.Context) (names []string, _ error) {
	k, _ := w.inZone(anyValue)
	inEach := strings.Replace(k.of("w.old::"+w.from), db.QuoteLiteral(anyValue), "z.name", 1)
	got, err := db.Query(ctx, w.conn, "SELECT name FROM pg_timezone_names z WHERE name LIKE '%/%' AND NOT EXISTS "+w.contradicting(inEach)+" ORDER BY name")
	for _, row := range got {
		names = append(names, string(row[0]))
	}
	if rejected(err) {
		return nil, nil
	}
	return names, err
}

// mapping has the old values that show their new one: equal ones have all become one, and that is the same again, or at least two
// rows had it. One row alone may have got its value from another column. If different values have all become one, so do any.
func (w witnesses) mapping() conversion {
	all, rows, targets := map[string]*string{}, map[string]int{}, map[string]bool{}
	became := map[string]string{}
	for _, p := range w.pairs {
		old, now := label(p[0]), label(p[1])
		if before, seen := became[old]; seen && before != now || !utf8.ValidString(old+now) {
			return conversion{}
		}
		became[old], targets[now] = now, true
		if rows[old]++; rows[old] > 1 || old == now {
			all[old] = textOf(p[1])
		}
	}
	if len(targets) == 1 && len(became) > 1 {
		return always(w.pairs[0][1])
	}
	return conversion{Values: all}
}

func always(value []byte) conversion {
	return conversion{Values: map[string]*string{anyValue: textOf(value)}}
}

func textOf(value []byte) *string {
	if value == nil {
		return nil
	}
	return new(string(value))
}
