package links

import (
	"cmp"
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"healer/postgres/conninfo"
)

// Place is where a node's DSN leads: host, port and database.
type Place struct {
	Host     string
	Port     string
	Database string
}

// placesOf returns where a connection string leads, as libpq on the subscriber's host
// reads it: a place for each of its hosts, and none if it names a service there. libpq
// connects to hostaddr, whatever host says.
func placesOf(dsn string) (out []Place) {
	info, err := conninfo.ParseStored(dsn)
	if err != nil || dsn == "" || info.Get("service") != "" {
		return nil
	}
	hosts, _ := info.Hosts() // an invalid list has none
	for _, h := range hosts {
		out = append(out, Place{cmp.Or(h.Addr, h.Name), strconv.Itoa(int(h.Port)), info.Database()})
	}
	return out
}

// leads returns the only other node that the connection string of a subscription on n can
// mean. sure is set if it has the same address as the node's DSN, and not a name whose
// meaning depends on the host. Several hosts are a node with its standbys, if one of them
// surely is that node and none is another.
func leads(dsn string, n Node, nodes []Node) (name string, sure bool) {
	places := placesOf(dsn)
	if len(places) == 1 {
		return places[0].leads(n, nodes)
	}
	for _, to := range places {
		found, certain := to.leads(n, nodes)
		unclear := (found != "") != certain // only a guess, or several nodes have that address
		if to == n.Place || unclear || found != "" && name != "" && found != name {
			return "", false
		}
		name = cmp.Or(name, found)
	}
	return name, name != ""
}

// leads returns the only other node that this place can mean on n, and whether that is sure.
func (to Place) leads(n Node, nodes []Node) (name string, sure bool) {
	find := func(same func(host string) bool) []string {
		var found []string
		for _, o := range nodes {
			if o.Name != n.Name && o.Place.Port == to.Port && o.Place.Database == to.Database && same(o.Place.Host) {
				found = append(found, o.Name)
			}
		}
		return found
	}
	here := conninfo.Local(to.Host)
	if !here || conninfo.Local(n.Place.Host) { // or all nodes are on one host
		if found := find(func(host string) bool { return sameHost(host, to.Host) }); len(found) > 0 {
			return single(found), true
		}
	}
	if !here {
		return "", false
	}
	return single(find(func(host string) bool {
		return sameHost(host, n.Place.Host) || (conninfo.Local(host) && conninfo.Local(n.Place.Host))
	})), false
}

func single(names []string) string {
	if len(names) != 1 {
		return ""
	}
	return names[0]
}

func sameHost(a, b string) bool {
	x, err := netip.ParseAddr(a)
	y, bad := netip.ParseAddr(b)
	if err != nil || bad != nil {
		return a != "" && strings.EqualFold(a, b)
	}
	return x.Unmap() == y.Unmap()
}

// everywhere reports whether a subscription's connection string leads to the same server
// from every host: it has an address, or there is only one host.
func everywhere(dsn string, from Place) bool {
	places := placesOf(dsn)
	if len(places) != 1 {
		return false
	}
	to := places[0]
	if conninfo.Local(to.Host) {
		return conninfo.Local(from.Host)
	}
	_, err := netip.ParseAddr(to.Host)
	return err == nil
}

// reportedName returns an application_name as statistics show it: in ASCII, and truncated
// (pg_clean_ascii and pgstat_report_appname in PostgreSQL's source).
func reportedName(name string) string {
	var b strings.Builder
	for i := range len(name) {
		if c := name[i]; c < ' ' || c > '~' {
			fmt.Fprintf(&b, `\x%02x`, c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()[:min(b.Len(), 63)]
}
