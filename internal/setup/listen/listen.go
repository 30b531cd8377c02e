// Package listen finds the addresses on which an agent listens. The cluster file has the ones that
// others connect to. On the agent's own host the same name may be a loopback address, as in the
// hosts files of Debian and of cloud images. Behind NAT or in a container the host may not have the
// address at all.
//
// It never listens on more addresses than necessary if the file has a real address, or if the whole
// cluster is on one host. It opens no port, and sends only packets of the resolver.
package listen

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"healer/internal/codes"
)

// Place is where an agent listens for one of its addresses.
type Place struct {
	// Bind is the address to listen on.
	Bind netip.AddrPort
	// Reached is the address at which others reach it, as far as this host can find out.
	Reached netip.AddrPort
	// Widened is true if it listens on all addresses, because the name is a loopback address only
	// on this host.
	Widened bool
}

// Host resolves names and addresses on a host.
type Host struct {
	// Lookup finds the addresses of a name.
	Lookup func(ctx context.Context, name string) ([]netip.Addr, error)
	// Toward is the host's own address for connections to another.
	Toward func(ctx context.Context, to netip.Addr) (netip.Addr, error)
	// Has returns nil if the host has the address.
	Has func(ctx context.Context, own netip.Addr) error
}

// System is the host that this process runs on.
func System() Host {
	return Host{
		Lookup: func(ctx context.Context, name string) ([]netip.Addr, error) {
			return net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		},
		// Connecting a UDP socket chooses a route without sending anything.
		Toward: func(ctx context.Context, to netip.Addr) (netip.Addr, error) {
			c, err := new(net.Dialer).DialContext(ctx, "udp", netip.AddrPortFrom(to, 9).String())
			if err != nil {
				return netip.Addr{}, err
			}
			own, err := netip.ParseAddrPort(c.LocalAddr().String())
			return own.Addr().Unmap(), errors.Join(err, c.Close())
		},
		Has: func(ctx context.Context, own netip.Addr) error {
			c, err := new(net.ListenConfig).ListenPacket(ctx, "udp", netip.AddrPortFrom(own, 0).String())
			if err != nil {
				return err
			}
			return c.Close()
		},
	}
}

// Member is an agent in the cluster file.
type Member struct {
	Name string
	// Listen is the address to listen on according to the file; if zero, this package chooses one.
	Listen netip.Addr
}

// Place returns where the member listens for one of its addresses, host:port; others are the same
// addresses of the other members. An error is a Fault with its remedy.
func (h Host) Place(ctx context.Context, m Member, addr string, others []string) (Place, error) {
	host, service, err := net.SplitHostPort(addr)
	if err != nil {
		return Place{}, err
	}
	port, err := strconv.ParseUint(service, 10, 16)
	if err != nil {
		return Place{}, err
	}
	at := func(ip netip.Addr) netip.AddrPort { return netip.AddrPortFrom(ip, uint16(port)) } //nolint:gosec // it was read as 16 bits
	own, err := h.find(ctx, host)
	switch {
	case m.Listen.IsValid():
		reached, err := h.reached(ctx, m, own, others)
		return Place{Bind: at(m.Listen), Reached: at(reached)}, err
	case err != nil:
		return Place{}, codes.New("own_name_unknown").On(m.Name).
			Remedyf("make the name %s resolvable on this host (getent hosts %[1]s), or add `listen: "+
				"0.0.0.0` to %s in the configuration file", host, m.Name).
			Errorf("cannot determine the address to listen on for %s: %w", addr, err)
	case !own.IsLoopback():
		if err := h.Has(ctx, own); err != nil {
			return Place{}, codes.New("address_elsewhere").On(m.Name).
				Remedyf("if other hosts reach this one at that address anyway (NAT, a container), add `listen: "+
					"0.0.0.0` to %s in the configuration file; otherwise correct the address, "+
					"or pass this host's node to --node", m.Name).
				Errorf("cannot listen on IP address %s (for %s), because it does not belong to this host: %w",
					own, addr, err)
		}
		return Place{Bind: at(own), Reached: at(own)}, nil
	case Local(host):
		return Place{Bind: at(own), Reached: at(own)}, nil
	}
	reached, err := h.reached(ctx, m, own, others)
	if err != nil || reached == own {
		return Place{Bind: at(own), Reached: at(own)}, err
	}
	return Place{Bind: at(netip.IPv4Unspecified()), Reached: at(reached), Widened: true}, nil
}

// Local reports whether the name or address of a host means the local host everywhere.
func Local(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap().IsLoopback()
	}
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	return name == "localhost" || strings.HasSuffix(name, ".localhost")
}

// find is the best address of a host: others before loopback, and IPv4 before IPv6.
func (h Host) find(ctx context.Context, host string) (netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.Unmap(), nil
	}
	ips, err := h.Lookup(ctx, host)
	if err == nil && len(ips) == 0 {
		err = fmt.Errorf("%s has no address", host)
	}
	if err != nil {
		return netip.Addr{}, err
	}
	for i := range ips {
		ips[i] = ips[i].Unmap()
	}
	return slices.MinFunc(ips, func(a, b netip.Addr) int { return rank(a) - rank(b) }), nil
}

func rank(ip netip.Addr) (r int) {
	if ip.IsLoopback() {
		r += 2
	}
	if !ip.Is4() {
		r++
	}
	return r
}

// reached is the address at which others reach this host, whose name resolves to own here. If own
// is missing, or a loopback address that another member does not share, it is the host's address
// for connections to that member.
func (h Host) reached(ctx context.Context, m Member, own netip.Addr, others []string) (netip.Addr, error) {
	if own.IsValid() && !own.IsLoopback() {
		return own, nil
	}
	if m.Listen.IsValid() && !m.Listen.IsUnspecified() {
		return m.Listen, nil
	}
	var unknown error
	for _, addr := range others {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			return own, err
		}
		to, err := h.find(ctx, host)
		if err == nil && !to.IsLoopback() {
			to, err = h.Toward(ctx, to)
			if err == nil {
				return to, nil
			}
		}
		unknown = errors.Join(unknown, err)
	}
	if unknown == nil && !own.IsValid() {
		unknown = errors.New("this host's name does not resolve, and the other agents' addresses are all loopback addresses")
	}
	if unknown != nil {
		return own, codes.New("own_address_unknown").On(m.Name).Transient().
			Remedyf("start the agent again when the network is up and the hosts' names resolve, or add `listen: "+
				"ADDRESS` to %s in the configuration file", m.Name).
			Errorf("cannot determine at which address the other agents reach this host: %w", unknown)
	}
	return own, nil
}
