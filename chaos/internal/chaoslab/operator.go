package chaoslab

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"healer/chaos/history"
	"healer/internal/build"
	"healer/internal/data/repair/gate"
	"healer/internal/data/repair/repairs"
	"healer/internal/data/repair/repairs/saved"
	"healer/internal/lab/localcluster"
)

// Operate runs a command of the agents' program on the cluster. Its error has what the command printed.
// It reaches the servers by the addresses in the subscriptions of a node: while these are disabled, nothing else
// shows a command where they lead.
func (l *Lab) Operate(ctx context.Context, node string, args ...string) error {
	seen := l.cluster.File().With(func(a localcluster.Address) localcluster.Address {
		if a.Node != node {
			a.DSN = l.mesh.StreamDSN(a.Node, node)
		}
		return a
	})
	file := filepath.Join(l.opts.Dir, "operator.yaml")
	if err := seen.Write(file); err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, l.opts.Program, append(args, "--config", file)...)
	cmd.Dir = l.opts.Dir // for the files that a command leaves where it runs
	cmd.Env = append(os.Environ(), "XDG_STATE_HOME="+l.opts.Dir)
	out, err := cmd.CombinedOutput()
	l.operated = fmt.Appendf(l.operated, "%s\n%s\n", args, out)
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// output returns what a command of the agents' program prints.
func (l *Lab) output(ctx context.Context, args ...string) (string, error) {
	var said strings.Builder
	cmd := exec.CommandContext(ctx, l.opts.Program, args...)
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("healer %s: %w: %s", strings.Join(args, " "), err, said.String())
	}
	return string(out), nil
}

// Build describes the agents' program. It is empty for one that does not say, such as a wrapper: its run still counts.
func (l *Lab) Build(ctx context.Context) (info build.Info) {
	said, err := l.output(ctx, "version", "-o", "json")
	if err != nil || json.Unmarshal([]byte(said), &info) != nil {
		return build.Info{}
	}
	return info
}

// Saved reads the versions of the clients' rows that the agents and the commands of Operate have saved.
func (l *Lab) Saved() (all []history.Saved, err error) {
	err = l.EachSaved(func(s gate.Saved, byCommand bool) {
		v := s.ValuesOf([]string{"tx", "born"})
		all = append(all, history.Saved{
			Table: s.Table.Name, Key: history.RowKey(s.ValuesOf(s.KeyColumns), v[1]), Transaction: string(v[0]),
			Node: s.Node, Reason: s.Reason, ByCommand: byCommand,
		})
	})
	return all, err
}

// operator stands for the commands of Operate, beside the names of the nodes.
const operator = "operator"

// savedDirs returns where each agent, and the operator, saves rows.
func (l *Lab) savedDirs() map[string]string {
	dirs := map[string]string{operator: filepath.Join(l.opts.Dir, "healer", Cluster, "repairs")}
	for _, n := range l.Names() {
		dirs[n] = repairs.AgentDir(l.cluster.Agent(n).DataDir())
	}
	return dirs
}

// KeepFiles copies all logs, the files *.out of commands, and the saved rows, these as in a data directory. It ends the agents.
func (l *Lab) KeepFiles(dir string) error {
	logs := map[string][]byte{"operator.log": l.operated}
	if l.front.proxy != nil {
		logs["haproxy.log"] = []byte(l.front.proxy.Output())
	}
	errs := []error{os.RemoveAll(filepath.Join(dir, "saved"))} // of an earlier run with this name
	paths := map[string]string{}
	for _, n := range l.Names() {
		paths[n+".server.log"], paths[n+".agent.log"] = l.mesh.Node(n).LogFile(), l.cluster.Agent(n).Log()
	}
	outputs, _ := fs.Glob(os.DirFS(l.opts.Dir), "*.out") // the pattern is valid
	for _, name := range outputs {
		paths[name] = filepath.Join(l.opts.Dir, name)
	}
	for name, path := range paths {
		text, err := os.ReadFile(path)
		logs[name], errs = text, append(errs, err)
	}
	for name, text := range logs {
		if len(text) > 0 {
			errs = append(errs, os.WriteFile(filepath.Join(dir, name), text, 0o600))
		}
	}
	l.cluster.KillAgents() // they would replace files during the copy
	for name, from := range l.savedDirs() {
		if err := os.CopyFS(repairs.AgentDir(filepath.Join(dir, "saved", name)), os.DirFS(from)); !errors.Is(err, fs.ErrNotExist) {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// EachSaved passes on those versions as they are, of any table.
func (l *Lab) EachSaved(each func(s gate.Saved, byCommand bool)) error {
	for name, dir := range l.savedDirs() {
		err := eachSaved(dir, func(s gate.Saved) error {
			each(s, name == operator)
			return nil
		})
		if err != nil {
			return fmt.Errorf("the saved rows in %s: %w", dir, err)
		}
	}
	return nil
}

func eachSaved(dir string, each func(gate.Saved) error) error {
	ids, err := saved.IDs(dir)
	for _, id := range ids {
		f, err := saved.Open(dir, id)
		if errors.Is(err, fs.ErrNotExist) {
			continue // its agent was killed before the first version
		} else if err != nil {
			return err
		}
		for table := range f.Tables {
			if err := f.Each(table, each); err != nil {
				return err
			}
		}
	}
	return err
}
