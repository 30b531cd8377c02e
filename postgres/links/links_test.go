package links

import (
	"testing"

	"healer/topology"
)

// at returns a node on its own host, which was read, with slots that nobody reads from.
func at(name string, slots ...string) Node {
	n := Node{Name: name, Place: Place{name + ".example", "5432", "app"}, Read: true, System: uint64(name[1]), Flushed: 1000}
	for _, s := range slots {
		n.Slots = append(n.Slots, Slot{Name: s})
	}
	return n
}

// by returns n with a subscription that has no worker.
func (n Node) by(slot, dsn string) Node {
	n.Subscriptions = append(n.Subscriptions, Subscription{ID: uint32(len(n.Subscriptions) + 1), Name: "s", Slot: slot, ConnInfo: dsn, Progress: 900})
	return n
}

// hidden is by for a role that may not read connection strings.
func (n Node) hidden(slot string) Node {
	n = n.by(slot, "")
	n.Subscriptions[len(n.Subscriptions)-1].Hidden = true
	return n
}

// down returns n as a node that does not answer.
func (n Node) down() Node { return Node{Name: n.Name, Place: n.Place} }

func (n Node) on(host, port string) Node {
	n.Place.Host, n.Place.Port = host, port
	return n
}

// receiving gives the last subscription a worker at that position.
func (n Node) receiving(lsn topology.LSN) Node {
	s := &n.Subscriptions[len(n.Subscriptions)-1]
	s.Received, s.Later = lsn, lsn
	return n
}

// sending gives the last slot a session with that name and position.
func (n Node) sending(application string, lsn topology.LSN) Node {
	s := &n.Slots[len(n.Slots)-1]
	s.Active, s.Application, s.Written, s.Sent = true, application, lsn, lsn
	return n
}

func (n Node) was(provider string, system uint64) Node {
	n.Subscriptions[len(n.Subscriptions)-1].Before = Memory{provider, system}
	return n
}

func (n Node) known(id, peer uint32) Node {
	n.ID = id
	for i := range n.Subscriptions {
		n.Subscriptions[i].Peer = peer
	}
	return n
}

// TestMatch checks the first subscription of the first node.
func TestMatch(t *testing.T) {
	const away = "host=proxy port=1 dbname=app"
	for name, c := range map[string]struct {
		nodes []Node
		want  string
	}{
		"by its session": {[]Node{at("n1").by("x", away).receiving(950), at("n2", "x").sending("s", 950), at("n3")}, "n2"},
		"one slot name on several providers": {[]Node{
			at("n1").by("n1", away).receiving(950), at("n2", "n1").sending("s", 77), at("n3", "n1").sending("s", 950),
		}, "n3"},
		"two that fit alike": {[]Node{at("n1").by("x", away).receiving(950), at("n2", "x").sending("s", 950), at("n3", "x").sending("s", 950)}, ""},
		"two that fit alike, and an address": {[]Node{
			at("n1").by("x", "host=n3.example dbname=app").receiving(950), at("n2", "x").sending("s", 950), at("n3", "x").sending("s", 950),
		}, "n3"},
		"two readers that fit one slot": {[]Node{
			at("n1").by("x", away).receiving(950), at("n2", "x").sending("s", 950), at("n3").by("x", away).receiving(950),
		}, ""},
		"hidden, by a session of any name":        {[]Node{at("n1").hidden("x").receiving(950), at("n2", "x").sending("other", 950)}, "n2"},
		"hidden, by its slot":                     {[]Node{at("n1").hidden("x"), at("n2", "x"), at("n3")}, "n2"},
		"hidden, and the slot on two nodes":       {[]Node{at("n1").hidden("x"), at("n2", "x"), at("n3", "x")}, ""},
		"hidden, and a node that may have it too": {[]Node{at("n1").hidden("x"), at("n2", "x"), at("n3").down()}, ""},
		"hidden, and another that may mean it":    {[]Node{at("n1").hidden("x"), at("n2", "x"), at("n3").hidden("x")}, ""},
		"hidden, and a stranger reads the slot":   {[]Node{at("n1").hidden("x"), at("n2", "x").sending("other", 950)}, ""},
		"hidden, and it reads that node already":  {[]Node{at("n1").hidden("x").hidden("y").receiving(950), at("n2", "x", "y").sending("s", 950)}, ""},
		"the session of somebody else":            {[]Node{at("n1").by("x", away).receiving(950), at("n2", "x").sending("other", 950)}, ""},
		"a session elsewhere in its log":          {[]Node{at("n1").by("x", away).receiving(950), at("n2", "x").sending("s", 951)}, ""},
		"a name of the connection string":         {[]Node{at("n1").by("x", away+" application_name=ü").receiving(950), at("n2", "x").sending(`\xc3\xbc`, 950)}, "n2"},
		"a slot that waits, and a proxy":          {[]Node{at("n1").by("x", away), at("n2", "x")}, ""},
		"slot_name = NONE, and a proxy":           {[]Node{at("n1").by("", away), at("n2", "")}, ""},
		"slot_name = NONE, and an address":        {[]Node{at("n1").by("", "host=n2.example dbname=app"), at("n2")}, "n2"},
		"by its address":                          {[]Node{at("n1").by("x", "postgres://u@n2.example/app"), at("n2", "x"), at("n3")}, "n2"},
		"by its address, its slot gone":           {[]Node{at("n1").by("x", "host=n2.example dbname=app"), at("n2"), at("n3")}, "n2"},
		"by its address, down":                    {[]Node{at("n1").by("x", "host=n2.example dbname=app"), at("n2").down(), at("n3").down()}, "n2"},
		"a name that is another's there":          {[]Node{at("n1").by("x", "host=n2.example dbname=app"), at("n2"), at("n3", "x")}, ""},
		"hostaddr counts, not the host":           {[]Node{at("n1").by("x", "host=n2.example hostaddr=10.0.0.3 dbname=app"), at("n2"), at("n3").on("10.0.0.3", "5432")}, "n3"},
		"another database":                        {[]Node{at("n1").by("x", "host=n2.example dbname=other"), at("n2")}, ""},
		"a node and its standby":                  {[]Node{at("n1").by("x", "host=standby.example,n2.example dbname=app"), at("n2", "x"), at("n3")}, "n2"},
		"a list with the subscriber itself":       {[]Node{at("n1").by("x", "host=n1.example,n2.example dbname=app"), at("n2", "x"), at("n3")}, ""},
		"a list of unknown hosts":                 {[]Node{at("n1").by("x", "host=a.example,b.example dbname=app"), at("n2", "x"), at("n3")}, ""},
		"a list of hosts":                         {[]Node{at("n1").by("x", "host=n2.example,n3.example dbname=app"), at("n2"), at("n3")}, ""},
		"a service, whose file is not here":       {[]Node{at("n1").by("x", "service=n2.example host=n2.example dbname=app"), at("n2")}, ""},
		"outside of the cluster":                  {[]Node{at("n1").by("x", "host=elsewhere dbname=app").receiving(950), at("n2", "x").sending("s", 77)}, ""},
		"an address where its worker is not":      {[]Node{at("n1").by("x", "host=n2.example dbname=app").receiving(950), at("n2")}, ""},
		"a neighbour by localhost":                {[]Node{at("n1").by("x", "host=localhost port=5433 dbname=app"), at("n2", "x").on("n1.example", "5433"), at("n3")}, "n2"},
		"a neighbour by a socket":                 {[]Node{at("n1").by("x", "host=/run/pg port=5433 dbname=app"), at("n2", "x").on("n1.example", "5433"), at("n3")}, "n2"},
		"a neighbour that is down":                {[]Node{at("n1").by("x", "host=localhost port=5433 dbname=app"), at("n2").on("n1.example", "5433").down(), at("n3")}, "n2"},
		"a neighbour that is down, or a tunnel":   {[]Node{at("n1").by("x", "host=localhost port=5433 dbname=app"), at("n2").on("n1.example", "5433").down(), at("n3", "x")}, ""},
		"a neighbour and another that are down":   {[]Node{at("n1").by("x", "host=localhost port=5433 dbname=app"), at("n2").on("n1.example", "5433").down(), at("n3").down()}, ""},
		"localhost, and another host's localhost": {[]Node{at("n1").by("x", "host=localhost dbname=app"), at("n2", "x").on("localhost", "5432"), at("n3")}, ""},
		"all on one host":                         {[]Node{at("n1").on("127.0.0.1", "1").by("x", "host=localhost port=2 dbname=app"), at("n2").on("127.0.0.1", "2").down(), at("n3").on("127.0.0.1", "3")}, "n2"},
		"it is down, and another has such a slot for somebody": {[]Node{
			at("n1").by("n1", "host=n2.example dbname=app").by("n1", away).receiving(950), at("n2").down(), at("n3", "n1").sending("s", 950),
		}, "n2"},
		"remembered, and down":                  {[]Node{at("n1").by("x", away).was("n2", '2'), at("n2").down(), at("n3", "x")}, "n2"},
		"remembered, its slot gone":             {[]Node{at("n1").by("x", away).was("n2", '2'), at("n2"), at("n3")}, "n2"},
		"remembered, and proved to be another":  {[]Node{at("n1").by("x", away).was("n2", '2').receiving(950), at("n2"), at("n3", "x").sending("s", 950)}, "n3"},
		"remembered, and another server there":  {[]Node{at("n1").by("x", away).was("n2", '9'), at("n2"), at("n3")}, "n2"},
		"remembered, and it has another name":   {[]Node{at("n1").by("x", away).was("n2", '3'), at("n2"), at("n3", "x")}, ""},
		"asked once by way of localhost":        {[]Node{at("n1").by("x", "host=localhost port=7 dbname=app").was("n2", 0), at("n2").down()}, ""},
		"asked once by way of a name":           {[]Node{at("n1").by("x", away).was("n2", 0), at("n2").down()}, ""},
		"asked once by way of an address":       {[]Node{at("n1").by("x", "host=10.0.0.9 dbname=app").was("n2", 0), at("n2").down()}, "n2"},
		"asked once, and it has no such slot":   {[]Node{at("n1").by("x", "host=10.0.0.9 dbname=app").was("n2", 0), at("n2")}, ""},
		"an extension knows its provider":       {[]Node{at("n1").by("x", away).known(1, 22), at("n2", "x").known(22, 0), at("n3", "x").known(33, 0)}, "n2"},
		"an extension's provider is elsewhere":  {[]Node{at("n1").by("x", "host=n2.example dbname=app").known(1, 33), at("n2", "x").known(22, 0)}, ""},
		"its log ends before what was applied":  {[]Node{at("n1").by("x", away).was("n2", '2'), {Name: "n2", Read: true, System: '2', Flushed: 10}}, "n2"},
		"a log that ends before it, and a slot": {[]Node{at("n1").by("x", "host=localhost dbname=app"), {Name: "n2", Place: Place{"n1.example", "5432", "app"}, Read: true, Flushed: 10, Slots: []Slot{{Name: "x"}}}}, ""},
	} {
		if got := Match(c.nodes)[End{"n1", 1}]; got.Provider != c.want {
			t.Errorf("%s: %+v, want %q", name, got, c.want)
		}
	}
}
