package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"healer/config"
	"healer/topology"
)

// hinted is an error with its remedy and exit code.
type hinted struct {
	code int
	err  error
	hint string
}

func (h *hinted) Error() string { return h.err.Error() }

// Unwrap returns the cause and, for Run, an Exit with the code.
func (h *hinted) Unwrap() []error { return []error{h.err, &Exit{Code: h.code, Err: h.err}} }

// Usage is the error for wrong usage of a command.
func Usage(cmd *cobra.Command, err error) error {
	return &hinted{code: exitUsage, err: err, hint: "see " + quote(cmd.CommandPath()+" --help")}
}

// Hint adds a remedy to an error; the exit code is 1.
func Hint(err error, remedy string) error { return &hinted{code: exitError, err: err, hint: remedy} }

// printError writes an error and its remedy to standard error.
func (a App) printError(err error) {
	var file *config.Error
	if errors.As(err, &file) {
		// It already has a place and a remedy for each problem.
		fmt.Fprintf(a.Stderr, "healer: the configuration file cannot be used\n%s\n", file)
		return
	}
	var list interface{ Each() []error }
	if errors.As(err, &list) {
		for _, each := range list.Each() {
			a.printError(each)
		}
		return
	}
	msg, hint := err.Error(), ""
	var h *hinted
	var f *topology.Fault
	switch {
	case errors.As(err, &h):
		hint = h.hint
	case errors.As(err, &f) && f.Hint != "":
		hint = f.Hint
		msg = strings.Replace(msg, " ("+f.Hint+")", "", 1)
	}
	fmt.Fprintf(a.Stderr, "healer: %s\n", Clean(msg))
	label := "hint:"
	for line := range strings.Lines(hint) {
		fmt.Fprintf(a.Stderr, "  %5s %s\n", label, Clean(strings.TrimSuffix(line, "\n")))
		label = ""
	}
}

func quote(s string) string { return "`" + s + "`" }

// WithCode gives an error that exit code, unless it has one.
func WithCode(code int, err error) error {
	var exit *Exit
	if err == nil || errors.As(err, &exit) {
		return err
	}
	return &Exit{Code: code, Err: err}
}
