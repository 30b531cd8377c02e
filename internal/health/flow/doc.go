// Package flow finds out whether changes get from each node to each other and, if not, why.
//
// It works in three stages, so that a mesh whose links move costs no statement:
//   - Observations show whether a link has delivered something, or has nothing to deliver.
//   - While neither is so, the pulse of both nodes shows whether their processes are at work, as on a
//     large transaction.
//   - When they are not, the catalogs are asked for the cause.
//
// It changes nothing, and judges only links of which it can read both ends.
package flow
