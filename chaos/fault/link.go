package fault

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"syscall"
	"time"
)

// cutProbe is how long a probe of an interrupted wire waits; a working one answers in a
// millisecond.
const cutProbe = 200 * time.Millisecond

// others returns the peers that a fault is about.
func (f Fault) others(nodes []string) []string {
	if f.Peer != "" {
		return []string{f.Peer}
	}
	return slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return n == f.Node })
}

func wiresOf(a *Active) ([]Wire, error) {
	if door, ok := a.world.Door(a.Node, a.Fault.Link); ok {
		return []Wire{door}, nil
	}
	var all []Wire
	for _, p := range a.peers() {
		ws, err := a.world.Wires(a.Fault.Link, a.Node, p)
		if err != nil {
			return nil, err
		}
		all = append(all, ws...)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("there is no link of %s", a.Node)
	}
	return all, nil
}

// bendWires applies the Bend to every wire of the fault.
// routesOf gets the routes between the NATS server of the fault's node and the others; without a node, all of them.
func routesOf(a *Active) (all []Wire, _ error) {
	nodes := a.world.Nodes()
	for i, n := range nodes {
		for _, p := range nodes[i+1:] {
			if !slices.Contains([]string{"", n, p}, a.Fault.Node) {
				continue
			}
			wires, err := a.world.Wires(NATS, n, p)
			if err != nil {
				return nil, err
			}
			all = append(all, wires...)
		}
	}
	return all, nil
}

// bend applies the Bend, with the parameters of the fault, to every wire.
func (b Bend) bend(ctx context.Context, wires []Wire, a *Active) error {
	b.Delay, b.Rate, b.Cut = a.Fault.Delay, a.Fault.Rate, cmp.Or(a.Fault.Way, b.Cut)
	for _, wire := range wires {
		undo, err := wire.Bend(b)
		if err != nil {
			return fmt.Errorf("%s: %w", wire.Name(), err)
		}
		a.onHeal(func(context.Context) error { return undo() })
	}
	// Only one wire is probed: all use the same code, and a probe takes as long as the
	// fault makes it.
	proof, err := probe(ctx, wires[0], b)
	if err != nil {
		return fmt.Errorf("%s: %w", wires[0].Name(), err)
	}
	a.Proof = fmt.Sprintf("%s on %d links", proof, len(wires))
	return nil
}

// probeBytes is the minimum size of a probe and its answer.
const probeBytes = 9

// probe checks that the fault shows on the wire.
func probe(ctx context.Context, wire Wire, b Bend) (string, error) {
	if b.Refuse {
		return "the connection is refused", refuses(ctx, wire)
	}
	slow := 2 * b.Delay
	if b.Rate > 0 {
		slow += time.Duration(probeBytes) * time.Second / time.Duration(b.Rate)
	}
	took, err := wire.Probe(ctx, slow+cutProbe)
	switch {
	case errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ECONNRESET), errors.Is(err, io.EOF):
		return "", moot(err)
	case took < slow:
		return "", fmt.Errorf("the link was not slowed down: a probe took %s instead of %s: %w", took, slow, err)
	case slow > 0:
		return fmt.Sprintf("a sign of life took %s", took.Round(time.Millisecond)), nil
	case err == nil:
		return "", fmt.Errorf("the link was not cut: a probe was answered after %s", took)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "no sign of life", nil
	}
	return "", err
}

// refuses waits until the port refuses connections: a process that is just being started
// has the port too, and the kernel still accepts connections for it.
func refuses(ctx context.Context, wire Wire) error {
	const startOfProcess = 5 * time.Second // on a busy machine
	ctx, cancel := context.WithTimeout(ctx, startOfProcess)
	defer cancel()
	return await(ctx, func() error {
		took, err := wire.Probe(ctx, cutProbe)
		if errors.Is(err, syscall.ECONNREFUSED) {
			return nil
		}
		return fmt.Errorf("it answered after %s: %w", took, err)
	})
}

func linkReset(_ context.Context, wires []Wire, a *Active) error {
	reset := 0
	for _, wire := range wires {
		n, err := wire.Reset()
		if err != nil {
			return fmt.Errorf("%s: %w", wire.Name(), err)
		}
		reset += n
	}
	if reset == 0 {
		return fmt.Errorf("%w: there was no connection to reset", ErrMoot)
	}
	a.Proof = fmt.Sprintf("%d connections were reset", reset)
	return nil
}

// diskFull has the server started again, because one that could not write its log has stopped.
func diskFull(_ context.Context, _ Server, a *Active) error {
	d, err := a.world.Disk(a.Node)
	if err != nil {
		return err
	}
	free, err := d.Fill()
	if free != nil {
		a.onHeal(func(context.Context) error { return free() })
	}
	if err != nil {
		return err
	}
	left, err := d.Left()
	if err != nil {
		return err
	}
	if left > 64<<10 {
		return fmt.Errorf("%d bytes can still be written", left)
	}
	a.Proof = fmt.Sprintf("%d bytes are left", left)
	return nil
}
