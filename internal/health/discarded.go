package health

import "healer/topology"

// discardedTransactions reports transactions that the node's replication progress has passed although they were not applied. The
// node still takes part in recoveries: whether it can be the source of one depends on the gap.
func discardedTransactions(f Facts, n topology.NodeState) (out []Finding) {
	for _, d := range f.Discarded {
		if d.To == n.Name {
			out = append(out, ofNode(n, Blocking, d.Finding())...)
		}
	}
	return out
}
