package journal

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

// unpackSQL reverses compress for the base64 text %[2]s, and runs the result. PostgreSQL has no function that decompresses.
const unpackSQL = `DO $healer$ -- afterwards healer_ddl.version() is %[1]s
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
		words[255 + i] := words[codes[i - 1]] || substr(coalesce(words[codes[i]], words[codes[i - 1]]), 1, 1);
	END LOOP;
	EXECUTE (SELECT convert_from(string_agg(word, '' ORDER BY turn), 'UTF8')
		FROM unnest(codes) WITH ORDINALITY c(code, turn) JOIN unnest(words) WITH ORDINALITY w(word, code) USING (code));
END $healer$`

// Packed is Script in less than half its size. Linux limits an argument to 128 kB, and people pass the output of healer grants to
// psql -c. Leaving out comments and indentation would not be enough for that.
func Packed(role string) string {
	var lines strings.Builder
	for line := range slices.Chunk(compress(script(db.QuoteLiteral(role), bare(source()))), 120) {
		lines.WriteString(base64.StdEncoding.EncodeToString(line) + "\n")
	}
	return fmt.Sprintf(unpackSQL, Version(), lines.String())
}

// bare removes the indentation, and the lines that have only a comment. The string constants that span lines are all SQL themselves.
func bare(sql string) string {
	return regexp.MustCompile(`(?m)^\t*(--.*)?\n|^\t+`).ReplaceAllString(sql, "")
}

// compress is Lempel-Ziv-Welch with codes of 16 bits.
func compress(text string) (codes []byte) {
	words := map[string]int{}
	for b := range 256 {
		words[string([]byte{byte(b)})] = b
	}
	for text != "" {
		n := 1
		for n < len(text) && words[text[:n+1]] > 0 {
			n++
		}
		codes = binary.BigEndian.AppendUint16(codes, uint16(words[text[:n]])) //nolint:gosec // no word is added past that size
		if n < len(text) && len(words) <= math.MaxUint16 {
			words[text[:n+1]] = len(words)
		}
		text = text[n:]
	}
	return codes
}
