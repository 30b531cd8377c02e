package gossip

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Instance is one process of an agent: two agents under one name are two
// instances, and so is an agent before and after a restart.
type Instance struct {
	// ID is random.
	ID string `json:"id"`
	// Addr is where it gossips, Since when it started by its own clock.
	Addr  string    `json:"addr,omitempty"`
	Since time.Time `json:"since"`
	// Build is the version of its program; empty when it does not send that.
	Build string `json:"build,omitempty"`
}

// meta is the metadata that memberlist spreads about an agent: the protocol version
// and its instance, without the address, which memberlist spreads itself.
func (i Instance) meta() []byte {
	b, _ := json.Marshal(Instance{ID: i.ID, Since: i.Since, Build: i.Build}) // cannot fail for strings and a time
	return append([]byte{wireVersion}, b...)
}

// instanceOf reads the instance from a member's metadata. An ID that cannot be read
// is empty, and is not compared.
func instanceOf(n *memberlist.Node) Instance {
	var i Instance
	if len(n.Meta) > 1 && n.Meta[0] == wireVersion {
		_ = json.Unmarshal(n.Meta[1:], &i) // then the ID is empty
	}
	if ip, ok := netip.AddrFromSlice(n.Addr); ok {
		i.Addr = netip.AddrPortFrom(ip.Unmap(), n.Port).String()
	}
	return i
}

// roster keeps which instance holds each name, and the last known addresses of the
// members. It is called under memberlist's locks and calls nothing else.
type roster struct {
	self Instance
	name string

	mu      sync.Mutex
	holders map[string]holder
	addrs   map[string]netip.AddrPort
}

// holder is the instance that holds a name.
type holder struct {
	Instance
	alive bool
	// heard is when it last sent this agent a message itself.
	heard time.Time
	// left is the instance that has sent its last message: later ones of it were
	// forwarded by others.
	left string
	// checked is when this agent last connected to it to see whether it is there, gone
	// when such a connection was last refused.
	checked, gone time.Time
}

func newRoster(name string, self Instance) *roster {
	return &roster{name: name, self: self, holders: map[string]holder{}, addrs: map[string]netip.AddrPort{}}
}

// claim decides whether an instance may use a name. It returns an error, and the
// holder, when an agent that lives at another address holds the name.
func (r *roster) claim(name string, c Instance) (current Instance, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if name == r.name {
		if c.ID != "" && c.ID != r.self.ID && c.Addr != r.self.Addr {
			return r.self, fmt.Errorf("another agent is trying to join the cluster under this agent's name, %q: run only one agent per node", name)
		}
		return Instance{}, nil
	}
	s, known := r.holders[name]
	switch {
	case !known || !s.alive || c.ID == "" || s.ID == "" || c.ID == s.ID:
		return Instance{}, nil
	case c.Addr == s.Addr:
		// It was restarted. A late message about the previous instance must not
		// replace the present one; setHolder has the final say.
		if c.Since.After(s.Since) {
			s.Instance = c
			r.holders[name] = s
		}
		return Instance{}, nil
	default:
		return s.Instance, fmt.Errorf("the name %q is already used by the agent at %s: run only one agent per node", name, s.Addr)
	}
}

// setHolder notes which instance memberlist has as the living holder of a name.
func (r *roster) setHolder(name string, i Instance) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.holders[name]
	if i.ID != s.ID {
		s.gone = time.Time{}
	}
	s.Instance, s.alive = i, true
	r.holders[name] = s
	if at, err := netip.ParseAddrPort(i.Addr); err == nil {
		r.addrs[name] = at
	}
}

// builds returns the versions of the living members, this one included.
func (r *roster) builds() map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := map[string]string{r.name: r.self.Build}
	for name, s := range r.holders {
		if s.alive && name != r.name {
			out[name] = s.Build
		}
	}
	return out
}

// leave notes that memberlist no longer has the holder as alive.
func (r *roster) leave(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.holders[name]
	s.alive = false
	r.holders[name] = s
}

// accepts reports whether a message under the name is accepted: it is not when it
// comes from another instance than the living holder.
func (r *roster) accepts(name, id string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s, known := r.holders[name]
	if known && s.alive && id != "" && s.ID != "" && id != s.ID {
		return false
	}
	if known && id == s.ID && id != s.left {
		s.heard = now
		r.holders[name] = s
	}
	return true
}

// setLeft notes that the holder has sent its last message.
func (r *roster) setLeft(name string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.holders[name]
	s.heard, s.left = time.Time{}, s.ID
	r.holders[name] = s
}

// heardSince reports whether the name's holder has itself sent this agent a message
// since the given time.
func (r *roster) heardSince(name string, since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.holders[name].heard.After(since)
}

// silent returns those of the names whose holders have sent this agent nothing for so
// long, and were not checked for so long, and notes that they are checked now.
func (r *roster) silent(names []string, now time.Time, long time.Duration) (out []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range names {
		s := r.holders[name]
		if name == r.name || now.Sub(s.heard) < long || now.Sub(s.checked) < long {
			continue
		}
		s.checked = now
		r.holders[name] = s
		out = append(out, name)
	}
	return out
}

// gone notes that a connection to the holder of a name, begun at that time, was refused.
// It returns false when the holder has sent a message since: then it is there.
func (r *roster) gone(name string, begun time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.holders[name]
	if !begun.After(s.heard) {
		return false
	}
	s.gone = begun
	r.holders[name] = s
	return true
}

// absent reports whether the name's holder has refused a connection, and has not sent a
// message since.
func (r *roster) absent(name string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.holders[name]
	return s.gone.After(s.heard)
}

// setAddr notes the address that a member's configured one was resolved to.
func (r *roster) setAddr(name string, at netip.AddrPort) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.addrs[name] = at
}

// others returns the addresses of all other members, including those that memberlist
// takes for dead, because they may live.
func (r *roster) others() []memberlist.Address {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make([]memberlist.Address, 0, len(r.addrs))
	for name, a := range r.addrs {
		if name != r.name {
			out = append(out, memberlist.Address{Addr: a.String(), Name: name})
		}
	}
	return out
}
