package conninfo

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// DefaultPort is the port of a server if none is given.
const DefaultPort = 5432

// Host is one server of a connection string.
type Host struct {
	// Name is the host's name, its address, or the directory of a socket.
	Name string
	// Addr is the address to connect to instead of looking the name up; may be empty.
	Addr string
	Port uint16
}

// Hosts returns the servers of the string in its order: at least one, and a host without
// a name if the string has none.
func (p Params) Hosts() ([]Host, error) {
	names, addrs, ports := list(p.Get("host")), list(p.Get("hostaddr")), list(p.Get("port"))
	n := max(1, len(names), len(addrs))
	switch {
	case len(names) > 0 && len(addrs) > 0 && len(names) != len(addrs):
		return nil, fmt.Errorf("host= lists %d names, but hostaddr= lists %d addresses", len(names), len(addrs))
	case len(ports) > 1 && len(ports) != n:
		return nil, fmt.Errorf("port= lists %d numbers for %d hosts", len(ports), n)
	}
	hosts := make([]Host, n)
	for i := range hosts {
		h := &hosts[i]
		h.Name, h.Addr = at(names, i), at(addrs, i)
		if h.Addr != "" {
			if _, err := netip.ParseAddr(h.Addr); err != nil {
				return nil, errors.New("hostaddr is not a numeric address: use host for a host name")
			}
		}
		h.Name = cmp.Or(h.Name, h.Addr)
		var err error
		h.Port, err = portOf(at(ports, min(i, len(ports)-1)))
		if err != nil {
			return nil, err
		}
	}
	return hosts, nil
}

func portOf(s string) (uint16, error) {
	s = strings.Trim(s, space)
	if s == "" {
		return DefaultPort, nil
	}
	n, err := strconv.ParseUint(s, 10, 16)
	if err != nil || n == 0 {
		return 0, errors.New("port is not a number from 1 to 65535")
	}
	return uint16(n), nil
}

// list splits a value with several parts; nil if it is empty.
func list(s string) []string {
	if s == "" {
		return nil
	}
	return strings.Split(s, ",")
}

func at(parts []string, i int) string {
	if i < 0 || i >= len(parts) {
		return ""
	}
	return parts[i]
}

// Check refuses the values that libpq refuses before it connects.
func (p Params) Check() error {
	for _, k := range keywords() {
		v := p.Get(k.name)
		fits := func(one string) bool { return one == v || (strings.HasPrefix(one, "TLS") && strings.EqualFold(one, v)) }
		if v != "" && k.values != nil && !slices.ContainsFunc(k.values, fits) {
			return fmt.Errorf("%s must be one of %s", k.name, strings.Join(k.values, ", "))
		}
	}
	for _, key := range []string{"connect_timeout", "keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout"} {
		if v := strings.Trim(p.Get(key), space); v != "" {
			if _, err := strconv.ParseInt(v, 10, 32); err != nil {
				return fmt.Errorf("the connection parameter %s is not an integer", key)
			}
		}
	}
	if typographic(p.Get("host")) || typographic(p.Get("port")) {
		return errTypographic
	}
	if _, err := p.Hosts(); err != nil {
		return err
	}
	if err := p.checkTLS(); err != nil {
		return err
	}
	return checkAuth(p.Get("require_auth"))
}

// checkTLS refuses combinations that are less secure than they seem.
func (p Params) checkTLS() error {
	mode, highest := p.Get("sslmode"), p.Get("ssl_max_protocol_version")
	weak := slices.Contains([]string{"disable", "allow", "prefer"}, mode)
	switch {
	case p.Get("sslrootcert") == "system" && mode != "" && mode != "verify-full":
		return errors.New("sslrootcert=system needs sslmode=verify-full")
	case p.Get("sslnegotiation") == "direct" && (weak || mode == "" && p.Get("sslrootcert") != "system"):
		return errors.New("sslnegotiation=direct needs sslmode=require, verify-ca or verify-full")
	case highest != "" && strings.ToLower(cmp.Or(p.Get("ssl_min_protocol_version"), "TLSv1.2")) > strings.ToLower(highest):
		return errors.New("ssl_min_protocol_version (TLSv1.2 by default) is higher than ssl_max_protocol_version")
	case p.Get("min_protocol_version") > p.Get("max_protocol_version") && p.Get("max_protocol_version") != "":
		return errors.New("min_protocol_version is higher than max_protocol_version")
	}
	return nil
}

// checkAuth checks a list of methods: each once, and either all or none with !.
func checkAuth(methods string) error {
	all := list(methods)
	for i, m := range all {
		name, forbidden := strings.CutPrefix(m, "!")
		switch {
		case !slices.Contains([]string{"password", "md5", "gss", "sspi", "scram-sha-256", "oauth", "none"}, name):
			return errors.New("require_auth has an unknown method: use password, md5, gss, sspi, scram-sha-256, oauth or none")
		case forbidden != strings.HasPrefix(all[0], "!"):
			return errors.New(`require_auth cannot mix methods with and without "!"`)
		case slices.Contains(all[:i], m):
			return errors.New("require_auth lists a method twice")
		}
	}
	return nil
}
