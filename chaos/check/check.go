package check

import "fmt"

// checker checks one promise: find returns every violation of it.
type checker struct {
	name string
	find func(*facts) []string
}

// unless is for a promise that does not hold in some runs.
func unless(exempt func(*facts) bool, find func(*facts) []string) func(*facts) []string {
	return func(f *facts) []string {
		if exempt(f) {
			return nil
		}
		return find(f)
	}
}

// checkers returns all checkers, in the order of the report.
func checkers() []checker {
	return []checker{
		{"missing", unless((*facts).waits, missing)},
		{"lost_commit", lostCommit},
		{"phantom", phantom},
		{"twice", twice},
		{"atomic", atomic},
		{"sums", sums},
		{"order", order},
		{"equal", unless((*facts).waits, equal)},
		{"last_update", lastUpdate},
		{"parents", unless((*facts).waits, parents)},
		{"progress", unless((*facts).waits, progress)},
		{"leaks", unless((*facts).waits, leaks)},
		{"verdicts", verdicts},
		{"majority", majority},
		{"healed", unless((*facts).waits, healed)},
		{"event_schema", eventSchema},
		{"event_unique", eventUnique},
		{"event_order", unless((*facts).wiped, eventOrder)},
		{"event_complete", unless((*facts).wiped, eventComplete)},
		{"retention", retention},
		{"fence", fenced},
		{"one_applier", oneApplier},
		{"carried_once", carriedOnce},
		{"drift", unless((*facts).waits, drift)},
		{"unnoticed_stall", unnoticedStall},
		{"false_stall", falseStall},
	}
}

// Names returns the names of all checkers.
func Names() []string {
	all := make([]string, 0, len(checkers()))
	for _, c := range checkers() {
		all = append(all, c.name)
	}
	return all
}

// maxDetails is how many violations of one promise are reported individually.
const maxDetails = 10

// Check returns every violation of a promise in the run; nil if there is none.
func Check(r Run) []Violation {
	f := gather(r)
	var all []Violation
	for _, c := range checkers() {
		found := c.find(f)
		for i, detail := range found {
			if i == maxDetails {
				all = append(all, Violation{c.name, fmt.Sprintf("and %d more", len(found)-i)})
				break
			}
			all = append(all, Violation{c.name, detail})
		}
	}
	return all
}
