//go:build !unix

package postgres

import "net"

// quiet cannot inspect the socket on this platform. It returns false, so callers do not assume that the connection is alive.
func quiet(net.Conn) bool { return false }
