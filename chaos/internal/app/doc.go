// Package app is an application as people write them, for chaos runs. Unlike the clients of package
// workload it does not spare the mesh: all nodes update the same rows, upsert the same keys and create
// the same tags at once, and a release migrates the schema on one node only.
//
// Judge is pure. It works out every row from what the clients were told, never from what the nodes
// agree on.
package app
