package ddl

import "healer/internal/data/migration/catalog"

// PlanWhole is Plan with all objects in view.
func PlanWhole(origin, target Side) []Change { return newPlanner(origin, target, false).changes() }

// SettleWhole is NewBases with all objects in view.
func SettleWhole(a, b Side) (wasA, wasB *catalog.Snapshot) {
	ofA, ofB, open := chooseBaseObjects(a, b)
	if !open {
		return a.Now, b.Now
	}
	return ofA.snapshot(a, nil), ofB.snapshot(b, nil)
}

// SamePrint is samePrint.
func SamePrint(a, b string) bool { return samePrint(a, b) }
