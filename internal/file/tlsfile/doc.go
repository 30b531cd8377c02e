// Package tlsfile makes TLS configurations from certificates and keys in files, and reads changed
// files while the process runs: a renewed certificate needs no restart.
//
// If the new files cannot be used, the previous ones stay in use, and Status says why. The package
// imports only the standard library, secretfile and textfile.
package tlsfile
