// Package compare reads every row of every table on several servers, and reports the differences.
//
// It uses only SELECT ... ORDER BY, and hashes the rows as they arrive. So it shares no code and no
// assumption with the packages that heal.
package compare
