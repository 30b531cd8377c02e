package installed

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"healer/internal/sql/db"
)

// unpackSQL reverses compress for the base64 text %[2]s, and runs the result.
const unpackSQL = `DO $healer$ -- afterwards healer_ddl.version() is %[1]d
DECLARE
	packed pg_catalog.bytea := pg_catalog.decode('
%[2]s', 'base64');
	codes integer[];
	words pg_catalog.bytea[];
BEGIN
	SET LOCAL search_path = pg_catalog, pg_temp;
	codes := ARRAY(SELECT get_byte(packed, i) * 256 + get_byte(packed, i + 1) + 1 FROM generate_series(0, length(packed) - 1, 2) i);
	words := ARRAY(SELECT set_byte(' ', 0, i) FROM generate_series(0, 255) i);
	FOR i IN 2..cardinality(codes) LOOP
		words[255 + i] := words[codes[i - 1]] || words[codes[i]];
	END LOOP;
	EXECUTE (SELECT convert_from(string_agg(word, '' ORDER BY turn), 'UTF8')
		FROM unnest(codes) WITH ORDINALITY c(code, turn) JOIN unnest(words) WITH ORDINALITY w(word, code) USING (code));
END $healer$`

// Packed is Script for those who pass the output of healer grants to psql -c. Linux limits an argument to 128 KiB,
// which the plain form exceeds by half even without its comments.
func Packed(role string) string {
	var lines strings.Builder
	for line := range slices.Chunk(compress(forRole(bare(template()), db.QuoteLiteral(role))), 360) {
		lines.WriteString(base64.StdEncoding.EncodeToString(line) + "\n")
	}
	return fmt.Sprintf(unpackSQL, Version, lines.String())
}

// bare removes indentation and comment lines. The string constants that span lines are all SQL themselves.
func bare(sql string) string {
	return regexp.MustCompile(`(?m)^\t*(--.*)?\n|^\t+`).ReplaceAllString(sql, "")
}

// compress is LZMW with codes of 16 bits: each two consecutive words make a new one.
func compress(text string) (codes []byte) {
	const longestWord = 64
	words := map[string]uint16{}
	for b := range uint16(256) {
		words[string([]byte{byte(b)})] = b
	}
	longest := func(text string) string {
		word := text[:min(len(text), longestWord)]
		for len(word) > 1 && words[word] == 0 {
			word = word[:len(word)-1]
		}
		return word
	}
	reach := func(word string) int { return len(word) + len(longest(text[len(word):])) }
	previous := ""
	for next := 255; text != ""; next++ {
		word := longest(text)
		// A shorter word is better if it and the next one get further.
		for shorter := word[:len(word)-1]; shorter != ""; shorter = shorter[:len(shorter)-1] {
			if words[shorter] != 0 && reach(shorter) > reach(word) {
				word = shorter
			}
		}
		codes = binary.BigEndian.AppendUint16(codes, words[word])
		if previous != "" && next <= math.MaxUint16 {
			words[previous+word] = uint16(next)
		}
		previous = word
		text = text[len(word):]
	}
	return codes
}
