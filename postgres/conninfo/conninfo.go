package conninfo

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
)

// Params are the parameters of a connection string in their order, each keyword once.
type Params []Param

// Param is one keyword with its value.
type Param struct{ Key, Value string }

// Get returns the value of a keyword, "" if it is missing.
func (p Params) Get(key string) string {
	for _, w := range p {
		if w.Key == key {
			return w.Value
		}
	}
	return ""
}

// With returns p with that value for the keyword; without the keyword if the value is
// empty.
func (p Params) With(key, value string) Params {
	i := slices.IndexFunc(p, func(w Param) bool { return w.Key == key })
	switch {
	case value == "":
		return p.Without(key)
	case i < 0:
		return append(slices.Clone(p), Param{key, value})
	}
	p = slices.Clone(p)
	p[i].Value = value
	return p
}

// Without returns p without the keywords.
func (p Params) Without(keys ...string) Params {
	return slices.DeleteFunc(slices.Clone(p), func(w Param) bool { return slices.Contains(keys, w.Key) })
}

// Database returns the database; if the string has none, it has the user's name.
func (p Params) Database() string {
	if name := p.Get("dbname"); name != "" {
		return name
	}
	return p.Get("user")
}

// Named returns p with the database that the connection led to. A service has its own.
func (p Params) Named(database string) Params {
	if p.Get("service") != "" {
		return p
	}
	return p.With("dbname", database)
}

// String renders the connection string as keywords and values, first those that say where
// it leads.
func (p Params) String() string {
	first := []string{"service", "host", "port", "dbname", "user"}
	words := make([]string, 0, len(p))
	for _, k := range first {
		if v := p.Get(k); v != "" {
			words = append(words, k+"="+quoteValue(v))
		}
	}
	for _, w := range p {
		if !slices.Contains(first, w.Key) {
			words = append(words, w.Key+"="+quoteValue(w.Value))
		}
	}
	return strings.Join(words, " ")
}

func quoteValue(v string) string {
	if v != "" && !strings.ContainsAny(v, " \t\r\n\v\f'\\") {
		return v
	}
	return "'" + strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(v) + "'"
}

// FromEnviron adds what libpq would take from the environment, except the password,
// because the agents have another environment than the operator.
func (p Params) FromEnviron(environ []string) Params {
	for _, w := range []Param{
		{"service", "PGSERVICE"},
		{"servicefile", "PGSERVICEFILE"},
		{"host", "PGHOST"},
		{"port", "PGPORT"},
		{"dbname", "PGDATABASE"},
		{"user", "PGUSER"},
		{"passfile", "PGPASSFILE"},
		{"sslmode", "PGSSLMODE"},
		{"sslrootcert", "PGSSLROOTCERT"},
		{"sslcert", "PGSSLCERT"},
		{"sslkey", "PGSSLKEY"},
	} {
		if p.Get(w.Key) == "" {
			p = p.With(w.Key, Variable(environ, w.Value))
		}
	}
	return p
}

// Variable returns the value of an environment variable, "" if it is not set.
func Variable(environ []string, name string) string {
	for _, e := range environ {
		if v, ok := strings.CutPrefix(e, name+"="); ok {
			return v
		}
	}
	return ""
}

// Local reports whether a host is only reachable from the machine itself: loopback, the
// directory of a socket, or none.
func Local(host string) bool {
	if host == "" || host == "localhost" || strings.HasPrefix(host, "/") || strings.HasPrefix(host, "@") {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsLoopback()
}

// Host returns the host of the string, or its address if it has no name. Several are separated by commas.
func (p Params) Host() string {
	if host := p.Get("host"); host != "" {
		return host
	}
	return p.Get("hostaddr")
}

// Peer returns the connection string with which this operator reaches the provider of a
// subscription: the subscription's host and database with the operator's role. from is
// the subscription's host, to which local addresses refer.
func (p Params) Peer(sub Params, from string) Params {
	out := p.Without("service", "servicefile", "host", "hostaddr", "port", "dbname", "target_session_attrs")
	host, addr := sub.hostsFrom(from)
	if sub.Get("service") != "" && sub.Host() == "" {
		out, host = out.With("service", sub.Get("service")), ""
	}
	out = out.With("host", host).With("hostaddr", addr).With("port", sub.Get("port")).With("dbname", sub.Get("dbname"))
	out = out.With("target_session_attrs", sub.Get("target_session_attrs")).ToPrimary()
	if !slices.ContainsFunc(p, func(w Param) bool { return strings.HasPrefix(w.Key, "ssl") }) {
		for _, k := range []string{"sslmode", "sslrootcert"} {
			out = out.With(k, sub.Get(k))
		}
	}
	return out
}

// hostsFrom returns host and hostaddr for other machines, of a string that is used on the host from.
func (p Params) hostsFrom(from string) (host, hostaddr string) {
	names, given := strings.Split(p.Host(), ","), list(p.Get("hostaddr"))
	addrs := make([]string, len(names))
	for i, name := range names {
		switch addr := at(given, i); {
		case !Local(from) && (addr != "" && Local(addr) || Local(cmp.Or(name, addr))):
			names[i] = from
		case name != addr:
			addrs[i] = addr
		}
	}
	if slices.Max(addrs) == "" {
		addrs = nil
	}
	return strings.Join(names, ","), strings.Join(addrs, ",")
}

// ToPrimary returns p so that it leads to the primary, if it has several hosts.
func (p Params) ToPrimary() Params {
	if !strings.Contains(p.Host(), ",") || p.Get("target_session_attrs") == "primary" {
		return p
	}
	return p.With("target_session_attrs", "read-write")
}
