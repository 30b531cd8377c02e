// Package executor runs plans. It runs the steps in dependency order, independent ones in parallel, and checks before each step
// whether it is already done.
//
// A run, which is one attempt to carry out a plan, can be killed at any instant and repeated by any agent. The executor keeps no
// record of completed work: each handler's Check reads that from the catalogs. The journal and the events only report on a run,
// and the executor never reads them. Run leaves no goroutine behind.
//
// The package must never import a database driver, a broker, or the packages that do the work. The caller
// supplies the handlers.
package executor
