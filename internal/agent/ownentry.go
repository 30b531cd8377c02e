package agent

import (
	"fmt"

	"healer/config"
	"healer/topology"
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
		return w, &topology.Fault{
			Code: "not_a_witness", Hint: "omit --witness, or name a member that is listed under `witnesses`",
			Err: fmt.Errorf("%q is a node of cluster %s, not a witness", o.Node, o.Config.Cluster),
		}
	case isWitness:
		return w, &topology.Fault{
			Code: "is_a_witness", Hint: "add --witness",
			Err: fmt.Errorf("%q is a witness of cluster %s, not a node", o.Node, o.Config.Cluster),
		}
	case o.Witness:
		return w, &topology.Fault{
			Code: "witness_unknown", Hint: fmt.Sprintf("set --node to one of %v, or add the name under `witnesses`", o.Config.WitnessNames()),
			Err: fmt.Errorf("witness %q is not in the configuration file of cluster %s", o.Node, o.Config.Cluster),
		}
	}
	return w, &topology.Fault{
		Code: "node_unknown", Hint: fmt.Sprintf("set --node to one of %v", o.Config.Names()),
		Err: fmt.Errorf("node %q is not in the configuration file of cluster %s", o.Node, o.Config.Cluster),
	}
}
