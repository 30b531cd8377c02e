package session

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"strings"
	"time"
)

// Dial connects to one address.
type Dial func(ctx context.Context, network, address string) (net.Conn, error)

// Lookup returns the addresses of a host name, as net.Resolver.LookupHost does.
type Lookup func(ctx context.Context, host string) ([]string, error)

// attemptDelay is how long an attempt may take before the next address is tried at the
// same time (Connection Attempt Delay in RFC 8305).
const attemptDelay = 250 * time.Millisecond

// dialAny connects to the address of a host that answers first, in the resolver's order.
// An address that does not answer, such as IPv6 without a route, does not use up the time
// of the others. The error has the error of each address.
func dialAny(dial Dial, lookup Lookup) Dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, port, err := net.SplitHostPort(address)
		if network == "unix" || err != nil {
			return dial(ctx, network, address)
		}
		if strings.HasPrefix(host, "@") { // a socket without a file
			return dial(ctx, "unix", host+"/.s.PGSQL."+port)
		}
		ctx, cancel := early(ctx)
		defer cancel()
		addrs := []string{host}
		if _, err := netip.ParseAddr(host); err != nil {
			addrs, err = lookup(ctx, host)
			if err != nil {
				return nil, err
			}
		}
		return race(ctx, len(addrs), func(ctx context.Context, i int) (net.Conn, error) {
			return dial(ctx, network, net.JoinHostPort(addrs[i], port))
		})
	}
}

// early returns a context that ends shortly before its parent. If an attempt uses all of
// its time, the client does not report which address did not answer.
func early(ctx context.Context) (context.Context, context.CancelFunc) {
	end, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithDeadline(ctx, end.Add(-time.Until(end)/20))
}

type attempt struct {
	i    int
	conn net.Conn
	err  error
}

// race makes n attempts, each started when the previous one has failed or takes long, and
// returns the first connection. All attempts have ended when it returns.
func race(ctx context.Context, n int, try func(context.Context, int) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended, errs := make(chan attempt), make([]error, n)
	var won net.Conn
	for begun, running := 0, 0; running > 0 || (won == nil && begun < n); {
		var next <-chan time.Time
		if won == nil && begun < n {
			i := begun
			go func() {
				conn, err := try(ctx, i)
				ended <- attempt{i, conn, err}
			}()
			begun, running = begun+1, running+1
			next = time.After(attemptDelay)
		}
		select {
		case <-next:
		case a := <-ended:
			running--
			errs[a.i] = a.err
			switch {
			case a.err != nil:
			case won == nil:
				won = a.conn
				cancel()
			default:
				_ = a.conn.Close()
			}
		}
	}
	if won != nil {
		return won, nil
	}
	return nil, errors.Join(errs...)
}
