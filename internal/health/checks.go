package health

import (
	"cmp"
	"regexp"
	"slices"
	"time"

	"healer/config"
	"healer/internal/text/remedy"
	"healer/topology"
)

// Check examines one aspect of a cluster. It does no I/O and does not read the clock.
type Check func(Facts) []Finding

// audience says where a check's findings are shown: in the status, by healer doctor, or both.
type audience int

const (
	status audience = 1 << iota
	doctor
)

type entry struct {
	check   Check
	shownBy audience
}

// table lists all checks. The status omits the checks whose facts only package survey reads, and those for which it has its own
// fields, such as whether a node is reachable.
func table() []entry {
	return []entry{
		{eachNode(reachable), doctor},
		{eachNode(untestedVersion), doctor},
		{eachNode(prerequisites), status | doctor},
		{eachNode(unlimitedWAL), doctor},
		{eachNode(connectionRoom), doctor},
		{eachNode(rewound), status | doctor},
		{eachNode(unproven), status},
		{eachNode(subscriptions), status | doctor},
		{eachNode(foreignSubscriptions), doctor},
		{eachNode(applyWorkers), doctor},
		{eachNode(feedingSlots), doctor},
		{eachNode(unreadSlots), status | doctor},
		{eachNode(unreceivedTables), status | doctor},
		{eachNode(noQuorum), status | doctor},
		{eachNode(quorumUnset), status},
		{eachNode(quorumOffered), doctor},
		{eachNode(quorumWeakened), doctor},
		{eachNode(quorumSlowed), doctor},
		{eachNode(quorumUncovered), doctor},
		{eachNode(watched), status},
		{eachNode(watchedByAgent), doctor},
		{eachNode(discardedTransactions), status | doctor},
		{eachNode(withheldTables), doctor},
		{eachNode(keyGrants), doctor},
		{eachNode(schemas), status | doctor},
		{schemasUnread, doctor},
		{eachNode(collationVersions), status | doctor},
		{clockSkew(time.Second), status},
		{clockSkew(100 * time.Millisecond), doctor},
		{eachNode(unsurveyed), doctor},
		{eachNode(replicaIdentities), doctor},
		{eachNode(byColumnTables), doctor},
		{byColumnInEffect, doctor},
		{eachNode(mergeTables), doctor},
		{mergeInEffect, doctor},
		{eachNode(partialPublications), doctor},
		{eachNode(forcedRowSecurity), doctor},
		{eachNode(schemaRights), doctor},
		{eachNode(unfitRelease), doctor},
		{eachNode(triggers), doctor},
		{eachNode(rowOrder), doctor},
		{eachNode(unrecorded), status},
		{eachNode(readmitRights), doctor},
		{eachNode(primaryRights), doctor},
		{eachNode(readOnlyDatabases), doctor},
		{eachNode(readOnlyTriggers), doctor},
		{eachNode(ownersCode), doctor},
		{eachNode(superuserCarries), doctor},
		{untrustedOwners, doctor},
		{eachNode(failover), doctor},
		{eachNode(standbys), doctor},
		{eachNode(mixedMajors), doctor},
		{agents, doctor},
		{noAgents, doctor},
		{awaitedOperator, doctor},
		{agentFiles, doctor},
		{agentVersions, doctor},
		{certificates, doctor},
		{openEndpoints, doctor},
		{sharedSequences, doctor},
		{lostUpdates, doctor},
		{unfinishedSurvey, doctor},
		{clusterSize, doctor},
		{noProfile, doctor},
		{noTriggersKey, doctor},
		{eachNode(outsideReaders), doctor},
	}
}

// Examine returns the findings that healer doctor reports: those of each node, most severe first, and then those of the whole
// cluster.
func Examine(f Facts) []Finding {
	out, names := run(f, doctor), append(f.Observation.Names(), "")
	slices.SortStableFunc(out, func(a, b Finding) int {
		return cmp.Or(slices.Index(names, a.Node)-slices.Index(names, b.Node), rank(a.Severity)-rank(b.Severity))
	})
	if f.Config.Writers == config.WritersPrimary {
		makeWritable(out)
	}
	return out
}

// makeWritable lets remedies that are SQL run on a read-only node.
func makeWritable(found []Finding) {
	writes := regexp.MustCompile(`(?m)(^|; )(GRANT|REVOKE|CREATE|DROP|ALTER (ROLE|DATABASE|TABLE|SEQUENCE|PUBLICATION|SUBSCRIPTION|COLLATION)) `)
	statement := regexp.MustCompile(`^([A-Z]{4,} |SET spock\.)`)
	for i, x := range found {
		if statement.MatchString(x.Remedy) && writes.MatchString(x.Remedy) {
			found[i].Remedy = "SET default_transaction_read_only = off;\n" + x.Remedy
		}
	}
}

// ByNode returns the findings of each node, as the status shows them.
func ByNode(f Facts) map[string][]topology.Finding {
	out := map[string][]topology.Finding{}
	for _, x := range run(f, status) {
		out[x.Node] = append(out[x.Node], topology.Finding{Code: x.Code, Detail: x.Detail, Remedy: x.Remedy, Blocking: x.Unready})
	}
	return out
}

func run(f Facts, a audience) []Finding {
	out := []Finding{}
	for _, e := range table() {
		if e.shownBy&a != 0 {
			out = append(out, e.check(f)...)
		}
	}
	engine := ""
	for _, n := range f.Observation.Nodes {
		engine = cmp.Or(engine, n.Engine)
	}
	for i := range out {
		out[i].Remedy = remedy.Local(engine, out[i].Remedy)
	}
	return out
}

// eachNode turns a function that examines one node into a Check.
func eachNode(check func(Facts, topology.NodeState) []Finding) Check {
	return func(f Facts) (out []Finding) {
		for _, n := range f.Observation.Nodes {
			out = append(out, check(f, n)...)
		}
		return out
	}
}
