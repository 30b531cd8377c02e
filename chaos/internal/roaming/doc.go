// Package roaming is an application for chaos runs whose clients write on all nodes, but never concurrently. Each row
// has one client. Some clients hand their row from node to node; tenants leave their home only when it has failed.
// Releases migrate their tables meanwhile.
//
// The clients keep their side of the promise for several writers: they write on a node that is /writable and has shown
// their previous write. So Judge, which is pure, excuses nothing: every node must end as one server would.
package roaming
