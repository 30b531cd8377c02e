package events

import (
	"crypto/sha256"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"
)

// MaxBytes bounds the encoded size of one event.
const MaxBytes = 64 << 10

// Event is a CloudEvent 1.0 in structured JSON mode.
type Event struct {
	SpecVersion string `json:"specversion"`
	// ID is a hash of what happened, the same from every agent.
	ID string `json:"id"`
	// Source is the agent, as /healer/CLUSTER/AGENT.
	Source string `json:"source"`
	// Type is "healer.v1." and the kind.
	Type string `json:"type"`
	// Subject is the node; for a recovery, the lost one.
	Subject         string    `json:"subject,omitempty"`
	Time            time.Time `json:"time"`
	DataContentType string    `json:"datacontenttype"`
	Severity        Severity  `json:"severity"`
	// PartitionKey is the node.
	PartitionKey string `json:"partitionkey,omitempty"`
	Cluster      string `json:"cluster"`
	Incarnation  string `json:"incarnation,omitempty"`
	Recovery     string `json:"recovery,omitempty"`
	// TraceParent is the recovery's trace.
	TraceParent string          `json:"traceparent,omitempty"`
	Data        json.RawMessage `json:"data,omitempty"`
}

// Fact is what makes one event the same as another, whoever reports it.
type Fact struct {
	Cluster string
	Kind    Kind
	// Node is the node the event is about.
	Node string
	// Incarnation is the node's at the time of the event.
	Incarnation string
	// Recovery is the plan's id for events of a recovery.
	Recovery string
	// Detail distinguishes events that agree in all of the above: a step's id
	// and attempt, a slot's name, a refusal's reason.
	Detail []string
}

// ID is the hash of the fact, in lower-case base32: 26 characters.
func (f Fact) ID() string {
	return Hash(append([]string{f.Cluster, string(f.Kind), f.Node, f.Incarnation, f.Recovery}, f.Detail...)...)
}

// Hash is the deterministic id of a list of words: 128 bits of the SHA-256 of
// their length-prefixed concatenation, in lower-case base32 without padding.
func Hash(words ...string) string {
	enc := base32.StdEncoding.WithPadding(base32.NoPadding)
	return strings.ToLower(enc.EncodeToString(digest(words)[:16]))
}

// digest differs for ("ab", "c") and ("a", "bc").
func digest(words []string) []byte {
	h := sha256.New()
	for _, w := range words {
		fmt.Fprintf(h, "%d:%s", len(w), w)
	}
	return h.Sum(nil)
}

// New makes the event of a fact as agent reports it at the given time. It
// fails when the kind is unknown, data cannot be encoded as JSON, or the whole
// is larger than MaxBytes.
func New(f Fact, agent string, at time.Time, data any) (Event, error) {
	sev, ok := f.Kind.Severity()
	if !ok {
		return Event{}, fmt.Errorf("bug in the calling Go program: cannot create an event of the unknown kind %q", f.Kind)
	}
	if f.Cluster == "" {
		return Event{}, fmt.Errorf("bug in the calling Go program: cannot create event %s without a cluster name", f.Kind)
	}
	e := Event{
		SpecVersion: "1.0", ID: f.ID(), Source: "/healer/" + f.Cluster + "/" + agent,
		Type: "healer.v1." + string(f.Kind), Subject: f.Node, Time: at.UTC(),
		DataContentType: "application/json", Severity: sev, PartitionKey: f.Node,
		Cluster: f.Cluster, Incarnation: f.Incarnation, Recovery: f.Recovery, TraceParent: traceParent(f.Recovery),
	}
	if data != nil {
		raw, err := json.Marshal(data)
		if err != nil {
			return Event{}, fmt.Errorf("internal error (please report it as a bug): event %s is not published, because its data cannot be encoded as JSON: %w", f.Kind, err)
		}
		e.Data = raw
	}
	if b, err := e.Encode(); err != nil {
		return Event{}, err
	} else if len(b) > MaxBytes {
		return Event{}, fmt.Errorf("event %s is too large (%d bytes, limit %d), so it will be missing from `healer events tail` and hooks", f.Kind, len(b), MaxBytes)
	}
	return e, nil
}

// Kind is the event's kind.
func (e Event) Kind() Kind { return Kind(strings.TrimPrefix(e.Type, "healer.v1.")) }

// Encode returns the event as structured-mode JSON.
func (e Event) Encode() ([]byte, error) { return json.Marshal(e) }

// Decode reads an event and checks what every consumer relies on.
func Decode(b []byte) (Event, error) {
	var e Event
	if err := json.Unmarshal(b, &e); err != nil {
		return Event{}, fmt.Errorf("the message is not a Healer event: its JSON cannot be decoded: %w", err)
	}
	if e.SpecVersion != "1.0" {
		return Event{}, fmt.Errorf("the message is not a Healer event: its CloudEvents specversion is %q instead of 1.0", e.SpecVersion)
	}
	if e.ID == "" || e.Cluster == "" {
		return Event{}, errors.New("the message is not a Healer event: it lacks an id or a cluster name")
	}
	if _, ok := e.Kind().Severity(); !ok {
		return Event{}, fmt.Errorf("event type %q is unknown to this version of Healer: it may come from a newer agent", e.Type)
	}
	return e, nil
}

// Subject is the NATS subject of a kind in a cluster: healer.v1.<cluster>.<kind>.
func Subject(cluster string, k Kind) string { return SubjectPrefix(cluster) + string(k) }

// SubjectPrefix is what all subjects of a cluster begin with.
func SubjectPrefix(cluster string) string { return "healer.v1." + cluster + "." }

// Stream is the name of the JetStream stream of a cluster.
func Stream(cluster string) string {
	return "HEALER_" + strings.ToUpper(strings.ReplaceAll(cluster, "-", "_"))
}
