package cli

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// The output formats.
const (
	asTable = "table"
	asJSON  = "json"
	asHTML  = "html"
)

// format is the value of -o: one of the formats of the command.
type format struct {
	value *string
	among []string
}

// OutputFlag adds -o to a command; more are formats besides table, the default, and JSON.
func OutputFlag(cmd *cobra.Command, to *string, more ...string) *pflag.Flag {
	*to = asTable
	f := format{to, append([]string{asTable, asJSON}, more...)}
	return cmd.Flags().VarPF(f, "output", "o", "how to write the result: `"+f.Type()+"`")
}

// outputFlag is OutputFlag with a variable of its own.
func outputFlag(cmd *cobra.Command, more ...string) *string {
	out := new(string)
	OutputFlag(cmd, out, more...)
	return out
}

// String implements pflag.Value.
func (f format) String() string {
	if f.value == nil { // pflag calls it on the zero value
		return ""
	}
	return *f.value
}

// Type implements pflag.Value.
func (f format) Type() string { return strings.Join(f.among, "|") }

// Set implements pflag.Value.
func (f format) Set(s string) error {
	if !slices.Contains(f.among, s) {
		last := len(f.among) - 1
		return fmt.Errorf("use %s or %s", strings.Join(f.among[:last], ", "), f.among[last])
	}
	*f.value = s
	return nil
}

// WriteJSON writes v as indented JSON.
func WriteJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}

// Show writes a result in the format of -o: v as JSON, or else the text that table writes.
func Show(w io.Writer, output string, v any, table func(io.Writer)) error {
	if output == asJSON {
		return WriteJSON(w, v)
	}
	return writeText(w, table)
}

// writeText collects the text first, so that only one write can fail.
func writeText(w io.Writer, text func(io.Writer)) error {
	var b strings.Builder
	text(&b)
	_, err := io.WriteString(w, b.String())
	return err
}
