package engine

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"net"
	"strconv"
	"strings"

	"healer/postgres/conninfo"
	"healer/postgres/links"
)

// key identifies a subscription together with the address in its connection string, so that a subscription which is redirected
// gets a new key. The key contains no password, because it is written to disk.
func key(node string, s Subscription) string {
	return keyWithoutAddress(node, s) + leadsTo(s.ConnInfo)
}

func keyWithoutAddress(node string, s Subscription) string {
	return fmt.Sprintf("%s/%d/%s@", node, s.ID, s.Name)
}

// leadsTo returns a hash of the address and database in a connection string.
func leadsTo(dsn string) string {
	info, err := conninfo.ParseStored(dsn)
	if dsn == "" || err != nil {
		return "?"
	}
	port := info.Get("port")
	port = cmp.Or(port, "5432")
	at := net.JoinHostPort(info.Get("host"), port) + "/" + info.Get("dbname")
	for _, k := range []string{"hostaddr", "service"} {
		if v := info.Get(k); v != "" {
			at += " " + k + "=" + v
		}
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(at))
	return fmt.Sprintf("%x", h.Sum64())
}

func fenceKey(node string, oid uint32) string { return fmt.Sprintf("%s/%d", node, oid) }

// remembered encodes each subscription's provider for storage. For a proved entry, the provider's system identifier
// is appended to the key.
func remembered(known map[string]links.Memory) map[string]string {
	out := make(map[string]string, len(known))
	for k, m := range known {
		if m.System != 0 {
			k += "#" + strconv.FormatUint(m.System, 10)
		}
		out[k] = m.Provider
	}
	return out
}

// recalled decodes the result of remembered. It also accepts entries from earlier releases, which found providers by connecting
// from the agent's host, and stored no system identifier.
func recalled(written map[string]string) map[string]links.Memory {
	out := make(map[string]links.Memory, len(written))
	for k, provider := range written {
		m := links.Memory{Provider: provider}
		if i := strings.LastIndexByte(k, '#'); i > strings.LastIndexByte(k, '@') {
			if id, err := strconv.ParseUint(k[i+1:], 10, 64); err == nil {
				k, m.System = k[:i], id
			}
		}
		if had := out[k]; had.System == 0 {
			out[k] = m
		}
	}
	return out
}
