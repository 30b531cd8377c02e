// Package clustertest has the tests of whole clusters: real servers, and for each an agent in the test's own process,
// where the race detector sees it. The fixture is in cluster_test.go.
package clustertest
