package recovery

import (
	"github.com/spf13/cobra"

	"healer/config"
	"healer/internal/command/cli"
	"healer/internal/command/reach"
)

// Commands are the additional commands of `healer recovery`.
func Commands(check config.DSNCheck) []*cobra.Command {
	return []*cobra.Command{planCommand(check), runCommand(check), watermarkCommand(check)}
}

// flags are common to all commands here.
type flags struct {
	file   *string
	output string
	check  config.DSNCheck
}

func flagsOf(cmd *cobra.Command, check config.DSNCheck) *flags {
	f := &flags{file: cli.ConfigFlag(cmd), check: check}
	cli.OutputFlag(cmd, &f.output)
	return f
}

// run opens the cluster for fn. An error of check is one of usage.
func (f *flags) run(cmd *cobra.Command, check func(*cluster) error, fn func(*cluster) error) error {
	c, err := cli.LoadConfig(cmd, *f.file, f.check)
	if err != nil {
		return err
	}
	r, err := reach.Open(c, reach.Known{})
	if err != nil {
		return err
	}
	m := &cluster{Cluster: r}
	defer m.Close()
	if err := check(m); err != nil {
		return cli.Usage(cmd, err)
	}
	return fn(m)
}

func yes(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}
