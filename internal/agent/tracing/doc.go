// Package tracing exports recoveries to an OpenTelemetry collector: one trace for each recovery, with a span for each attempt to
// run its plan and for each step. The spans are built from journal entries, so they agree with `healer recovery show`. The
// package is configured by OpenTelemetry's standard environment variables.
//
// Tracing never delays a recovery, and delays the agent's shutdown only briefly. Spans that the collector does not accept in
// time are dropped, and a warning is logged.
package tracing
