package constraints

import "time"

// SpendCredit leaves the next round the time for one part of a table, as after the reading of a large one. It is for Options.Report.
func (w *Watch) SpendCredit() { w.sweeps.credit, w.sweeps.credited = 0, time.Now() }
