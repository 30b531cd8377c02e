package chaos

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"healer/chaos/fault"
	"healer/chaos/scenario"
	"healer/config"
	"healer/internal/lab/localpg"
)

// preset is a flag that chooses an application with its faults, and the flags that vary those.
type preset struct {
	flag  string
	takes []string
}

// presets are in the order in which they are chosen. The last is that of a soak without any of the others.
func presets() []preset {
	return []preset{
		{"client", []string{"setup", "check", "writers", "commit"}},
		{"primary", []string{"writers", "commit", "absences", "overlaps", "lasting"}},
		{"roaming", []string{"deploys", "commit"}},
		{"deploys", []string{"hands-off"}},
		{"hands-off", []string{"engine"}},
		{"stalls", nil},
		{"failovers", nil},
		{"verify", []string{"plot"}},
		{"", []string{"plot", "engine"}},
	}
}

// checkPresets names each flag that does not go with the chosen preset.
func checkPresets(flags *pflag.FlagSet) error {
	given := func(name string) bool {
		f := flags.Lookup(name)
		return f == nil || f.Changed && f.Value.String() != f.DefValue
	}
	all := presets()
	chosen := all[slices.IndexFunc(all, func(p preset) bool { return given(p.flag) })]
	var errs []error
	if client := flags.Lookup("client"); client.Changed && strings.TrimSpace(client.Value.String()) == "" {
		errs = append(errs, errors.New("--client is empty: give the command that writes")) // as from an unset variable
	}
	flags.Visit(func(f *pflag.Flag) {
		var with []string
		for _, p := range all {
			if p.flag == f.Name || slices.Contains(p.takes, f.Name) {
				with = append(with, "--"+p.flag)
			}
		}
		switch {
		case with == nil, !given(f.Name), f.Name == chosen.flag, slices.Contains(chosen.takes, f.Name):
		case chosen.flag == "":
			errs = append(errs, fmt.Errorf("--%s %q needs the flag %s", f.Name, f.Value, strings.Join(with, " or ")))
		default:
			errs = append(errs, fmt.Errorf("--%s cannot be used with --%s: leave one of them out", chosen.flag, f.Name))
		}
	})
	return errors.Join(errs...)
}

// drawing returns the range of scenarios that the flags allow.
func (f soakFlags) drawing() (d scenario.Drawing, err error) {
	d = f.Drawing
	d.HandsOff = f.HandsOff || f.Deploys
	for setting, standard := range map[*string]string{&d.Writers: bothWriters, &d.Commit: string(config.CommitLocal), &d.Engine: fault.Native} {
		if *setting == standard { // which adds nothing to the scenarios
			*setting = ""
		}
	}
	var errs []error
	low, high, ranged := strings.Cut(f.nodes, "..")
	if !ranged {
		high = low
	}
	var err1, err2 error
	d.MinNodes, err1 = strconv.Atoi(low)
	d.MaxNodes, err2 = strconv.Atoi(high)
	if err1 != nil || err2 != nil || d.MinNodes < scenario.MinNodes || d.MaxNodes > scenario.MaxNodes || d.MinNodes > d.MaxNodes {
		errs = append(errs, fmt.Errorf("--nodes %q: use a number or a range within %d..%d", f.nodes, scenario.MinNodes, scenario.MaxNodes))
	}
	words := map[string]int{"newest": 0, "mixed": scenario.Mixed, "16": 16, "17": 17, "18": 18}
	for _, m := range strings.Split(f.majors, ",") {
		major, known := words[m]
		if !known {
			errs = append(errs, fmt.Errorf("--pg %q: use newest, or some of 16,17,18,mixed", f.majors))
		}
		d.Majors = append(d.Majors, major)
	}
	switch {
	case !slices.Contains(fault.Engines(), f.Engine):
		errs = append(errs, fmt.Errorf("--engine %q: use one of %s", f.Engine, strings.Join(fault.Engines(), ", ")))
	case f.Engine != fault.Native && f.majors != "newest":
		errs = append(errs, fmt.Errorf("--pg %q cannot be used with --engine %s, which uses the PostgreSQL binaries in the directory $%s", f.majors, f.Engine, localpg.EnvSpockBinDir))
	}
	if f.runs < 1 {
		errs = append(errs, fmt.Errorf("--runs %d: give at least 1", f.runs))
	}
	if f.Plot != "" && !slices.Contains(scenario.Plots(), f.Plot) {
		errs = append(errs, fmt.Errorf("--plot %q: use one of %s", f.Plot, strings.Join(scenario.Plots(), ", ")))
	}
	return d, errors.Join(slices.Concat(errs, f.checkValues())...)
}

func (f soakFlags) checkValues() (errs []error) {
	if !slices.Contains([]string{"all", "primary", bothWriters}, f.Writers) {
		errs = append(errs, fmt.Errorf(`--writers %q: use "all", "primary", or "both" to alternate between the two`, f.Writers))
	}
	quorum := config.Commit(f.Commit) == config.CommitQuorum
	if !quorum && config.Commit(f.Commit) != config.CommitLocal {
		errs = append(errs, fmt.Errorf("--commit %q: the value must be local or quorum", f.Commit))
	}
	if f.Overlaps && (!quorum || f.Writers == "all" || f.Absences || f.Lasting != 0) {
		errs = append(errs, errors.New("--overlaps requires --commit quorum, and cannot be used with --writers all, --absences or --lasting"))
	}
	if f.Lasting != 0 && (f.Every < 30*time.Second || f.Lasting < f.Every || f.Lasting > 12*time.Hour) {
		errs = append(errs, fmt.Errorf("--lasting %s, --every %s: --lasting must be at most 12h, "+
			"and --every must be at least 30s and no longer than --lasting", f.Lasting, f.Every))
	}
	return errs
}
