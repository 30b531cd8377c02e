package engine

import (
	"context"
	"slices"

	"healer/internal/codes"
	"healer/postgres"
	"healer/topology"
)

// Sending returns the publications or replication sets with which to decode the node's local transactions as the other nodes
// receive them: those that the others subscribe to. If the engine has no publications but is decoded with pgoutput, it returns
// Healer's own, once they contain all tables.
func (e *Engine) Sending(ctx context.Context, node string) (publications []string, err error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, err
	}
	for _, peer := range e.names {
		if peer == node {
			continue
		}
		_, sub, err := e.subscriptionTo(ctx, peer, node)
		if err != nil {
			return nil, err
		}
		publications = append(publications, sub.Publications...)
	}
	slices.Sort(publications)
	publications = slices.Compact(publications)
	if t.plugged() != nil || t.Decodable() {
		return publications, nil
	}
	return e.ownPublications(ctx, s, publications)
}

// ownPublications returns Healer's own publications if they have all tables of those replication sets.
func (e *Engine) ownPublications(ctx context.Context, s *postgres.Server, sets []string) ([]string, error) {
	sent, err := e.sends(ctx, s.Name(), sets)
	if err != nil {
		return nil, err
	}
	var need []topology.TableName
	for _, t := range sent {
		need = append(need, t.TableName)
	}
	ours, err := readPublished(ctx, s, []string{pubAll, pubInserts})
	if err != nil {
		return nil, err
	}
	if out := missing(ours, need, anyShape); len(out) > 0 {
		return nil, codes.New("no_publication").On(s.Name()).Transient().
			Remedyf("no action is needed: the agent of %s adds the table, if it is running", s.Name()).
			Errorf("cannot decode the changes to table %v yet, "+
				"because Healer's own publication %q does not include the table", out[0], pubAll)
	}
	return ours.names(), nil
}

// Decoded returns the publications with which pgoutput decodes the node's WAL, and how they publish each table. These
// are the publications in read, which other nodes subscribe to. For an engine without publications they are Healer's
// own, which may lack some tables.
func (e *Engine) Decoded(ctx context.Context, node string, read []string) (publications []string, tables []Replica, err error) {
	s, t, err := e.at(ctx, node)
	if err != nil {
		return nil, nil, err
	}
	if t.Decodable() {
		tables, err = e.Published(ctx, node, read)
		return read, tables, err
	}
	lines, err := readPublished(ctx, s, []string{pubAll, pubInserts})
	publications = lines.names()
	if err == nil && (t.plugged() != nil || len(publications) == 0) {
		err = codes.New("log_unread").On(node).Remedyf("start the node's agent, which creates publication %s", pubAll).
			Errorf("the node has no publication with which Healer can decode its WAL")
	}
	return publications, lines.replicas(), err
}

// Written returns the Format for streaming a node's WAL with the given publications or replication sets; nil if
// the stream uses pgoutput.
func (e *Engine) Written(ctx context.Context, node string, publications []string) (Format, error) {
	s, t, err := e.at(ctx, node)
	if err != nil || t.plugged() == nil {
		return nil, err
	}
	reading, err := t.readFormatInfo(ctx, s)
	if err != nil {
		return nil, err
	}
	return t.plugged().Format(reading, publications)
}
