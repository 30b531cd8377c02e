package cli

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
)

// Confirm shows what would be done and what that means, on standard error, and asks for the name.
// Any other answer is an error with exit code 1.
func Confirm(cmd *cobra.Command, name, means string, show func(io.Writer)) error {
	if err := writeText(cmd.ErrOrStderr(), show); err != nil {
		return err
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "%s Type its name to confirm: ", means)
	line, err := bufio.NewReader(cmd.InOrStdin()).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if strings.TrimSpace(line) != name {
		return &Exit{Code: exitError, Err: fmt.Errorf("you typed %q instead of %s, so nothing was done (--yes skips this question)", strings.TrimSpace(line), name)}
	}
	return nil
}
