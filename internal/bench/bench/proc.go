package bench

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"healer/postgres"
)

// ticksPerSecond is the unit of processor times in /proc: USER_HZ, which is 100 on Linux.
const ticksPerSecond = 100

// CPU returns the seconds of processor time that a process has used.
func CPU(pid int) float64 { return cpu(pid, 11, 13) }

// ServerCPU returns the processor time of all processes of a server, including ended
// ones, but without those that are named, which must still run.
func ServerCPU(data string, without ...int) (float64, error) {
	b, err := os.ReadFile(filepath.Join(data, "postmaster.pid"))
	if err != nil {
		return 0, err
	}
	first, _, _ := strings.Cut(string(b), "\n")
	postmaster, err := strconv.Atoi(strings.TrimSpace(first))
	if err != nil {
		return 0, err
	}
	sum := cpu(postmaster, 11, 15)
	all, err := os.ReadDir("/proc")
	for _, d := range all {
		if pid, err := strconv.Atoi(d.Name()); err == nil && parent(pid) == postmaster && !slices.Contains(without, pid) {
			sum += cpu(pid, 11, 13)
		}
	}
	return sum, err
}

// PeakMemory returns the most resident memory that a process has had, in MiB.
func PeakMemory(pid int) (float64, error) {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/status")
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(b), "VmHWM:")
	kib, _, _ := strings.Cut(rest, "kB")
	n, err := strconv.ParseFloat(strings.TrimSpace(kib), 64)
	return n / 1024, err
}

// stat returns the fields of /proc/PID/stat after the program's name, which may contain
// any character.
func stat(pid int) []string {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return nil
	}
	_, rest, _ := strings.Cut(string(b), ") ")
	return strings.Fields(rest)
}

func parent(pid int) int {
	if f := stat(pid); len(f) > 1 {
		n, _ := strconv.Atoi(f[1])
		return n
	}
	return 0
}

// cpu sums the fields from first to last: 11 and 12 are the process's own time, 13 and 14 that
// of its children that have ended.
func cpu(pid, first, last int) (sum float64) {
	f := stat(pid)
	if len(f) < last {
		return 0
	}
	for _, s := range f[first:last] {
		n, _ := strconv.ParseFloat(s, 64)
		sum += n
	}
	return sum / ticksPerSecond
}

// busyCores watches the machine for a second. The load average would still show the previous bench.
func busyCores(ctx context.Context) (float64, error) {
	before, err := busyTicks()
	if err := errors.Join(err, postgres.Pause(ctx, time.Second)); err != nil {
		return 0, err
	}
	after, err := busyTicks()
	return (after - before) / ticksPerSecond, err
}

func busyTicks() (float64, error) {
	b, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, err
	}
	var user, nice, system float64
	_, err = fmt.Sscanf(string(b), "cpu %f %f %f", &user, &nice, &system)
	return user + nice + system, err
}
