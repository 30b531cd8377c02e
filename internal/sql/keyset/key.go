package keyset

import (
	"encoding/binary"
	"slices"
	"strings"
)

// Key is a row's key: the text of its values in the order of the key columns.
type Key []string

// Encode returns a comparable form of a key; different keys have different encodings.
func (k Key) Encode() string {
	n := 0
	for _, v := range k {
		n += len(v) + binary.MaxVarintLen32
	}
	b := make([]byte, 0, n)
	for _, v := range k {
		b = AppendKeyValue(b, v)
	}
	return string(b)
}

// AppendKeyValue appends a value to the encoding of a key.
func AppendKeyValue[T string | []byte](b []byte, v T) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

// DecodeKey is the inverse of Key.Encode.
func DecodeKey(s string) Key {
	var k Key
	for b := []byte(s); len(b) > 0; {
		n, w := binary.Uvarint(b)
		b = b[w:]
		k = append(k, string(b[:n]))
		b = b[n:]
	}
	return k
}

// ID returns a comparable form of the key: different keys have different ids.
func (k Key) ID() string { return k.Encode() }

// Permutation returns, for each element of want, its index in have. It returns nil if the two do not have the same elements.
func Permutation(want, have []string) []int {
	if len(want) != len(have) {
		return nil
	}
	order := make([]int, len(want))
	for i, w := range want {
		order[i] = slices.Index(have, w)
		if order[i] < 0 {
			return nil
		}
	}
	return order
}

// When a whole row serves as its key, NULL must differ from the empty string. So every other value is prefixed with ValueMark.
const (
	NullValue = ""
	ValueMark = "="
)

// WholeKey returns the Key for a row of a table that has no key columns: the whole row serves as the key. A nil value is NULL.
func WholeKey(values [][]byte) Key { return (&Table{Whole: true}).KeyOf(values) }

// Values returns the values of a row that serves as its own key; nil is NULL.
func (k Key) Values() [][]byte {
	values := make([][]byte, len(k))
	for i, v := range k {
		if v != NullValue {
			values[i] = []byte(strings.TrimPrefix(v, ValueMark))
		}
	}
	return values
}
