// Package userapp runs a user's own application in a chaos run. That is three shell commands: a set-up, a client and a
// check. Beside each client, a probe of this package finds out when writes were possible.
//
// It knows nothing of the application's rows: only the user's check can say whether they are right.
package userapp
