// Package doctor is the command `healer doctor`: it reads every server of a cluster, and reports
// each unmet prerequisite with the SQL or setting that fixes it.
//
// It changes nothing and needs no agent. The checks are those of package health.
package doctor
