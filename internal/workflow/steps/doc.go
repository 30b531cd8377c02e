// Package steps carries out the steps of a plan on the servers. For each kind of step a handler
// checks the catalogs, and acts through an engine and the rescue data path.
//
// Whatever it holds open (the apply session with its lock, the stream) ends with Run.Close or with
// the process, and every handler can be repeated by another agent after a crash at any point. It
// never decides what to do: the planner does.
package steps
