package agent

import (
	"healer/config"
	"healer/internal/codes"
)

// ownEntry returns this agent's entry in the configuration file, which is either a node or a witness.
func ownEntry(o Options) (config.Witness, error) {
	n, isNode := o.Config.Node(o.Node)
	w, isWitness := o.Config.Witness(o.Node)
	switch {
	case o.Witness && isWitness:
		return w, nil
	case !o.Witness && isNode:
		return n.Agent(), nil
	case o.Witness && isNode:
		return w, codes.New("not_a_witness").
			Errorf("%q is a node of cluster %s, not a witness", o.Node, o.Config.Cluster)
	case isWitness:
		return w, codes.New("is_a_witness").
			Errorf("%q is a witness of cluster %s, not a node", o.Node, o.Config.Cluster)
	case o.Witness:
		return w, codes.New("witness_unknown").
			Remedyf("set --node to one of %v, or add the name under `witnesses`", o.Config.WitnessNames()).
			Errorf("witness %q is not in the configuration file of cluster %s", o.Node, o.Config.Cluster)
	}
	return w, codes.New("node_unknown").Remedyf("set --node to one of %v", o.Config.Names()).
		Errorf("node %q is not in the configuration file of cluster %s", o.Node, o.Config.Cluster)
}
