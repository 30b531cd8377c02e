//go:build failpoints

package agent

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"time"

	"healer/executor"
	"healer/planner"
)

// envFailpoint is the environment variable that names a control file. In that file a test writes where the next agent should
// die: a step boundary and a kind of step, such as "after_apply clone". The boundary "inside" means some time after
// before_apply, and a third word gives the delay. With the prefix "hold" the agent does not die, but waits until the test
// removes the file with the suffix ".hit". With the prefix "tell" it only creates that file and continues.
const envFailpoint = "HEALER_FAILPOINT"

// holdPoll is how often a waiting agent checks for that file.
const holdPoll = time.Millisecond

// failpoint returns the callback that kills the process with SIGKILL, or signals the test, at the boundary named in the control
// file. Only the first agent that manages to rename the file does so.
func failpoint() func(executor.At, planner.Step) error {
	path := os.Getenv(envFailpoint)
	return func(at executor.At, s planner.Step) error {
		b, err := os.ReadFile(path)
		words := strings.Fields(string(b))
		verb := "die"
		if len(words) > 0 && (words[0] == "hold" || words[0] == "tell") {
			verb, words = words[0], words[1:]
		}
		words = append(words, "0s")
		if err != nil || len(words) < 3 || words[1] != string(s.Kind) {
			return nil
		}
		inside := words[0] == "inside" && at == executor.BeforeApply
		if words[0] != string(at) && !inside {
			return nil
		}
		after, err := time.ParseDuration(words[2])
		if err != nil {
			return err
		}
		met := path + ".hit"
		if err := os.Rename(path, met); err != nil {
			return nil // another step or agent was faster
		}
		die := func() { _ = syscall.Kill(os.Getpid(), syscall.SIGKILL) }
		switch {
		case verb == "tell":
			return nil
		case verb == "hold":
			hold(met)
			return nil
		case inside:
			time.AfterFunc(after, die)
			return nil
		}
		die()
		return errors.New("killed")
	}
}

// hold waits until the file is gone.
func hold(path string) {
	tick := time.NewTicker(holdPoll)
	defer tick.Stop()
	for range tick.C {
		if _, err := os.Stat(path); err != nil {
			return
		}
	}
}
