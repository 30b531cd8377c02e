//go:build !unix

package idle

import "net"

// Quiet cannot inspect the socket on this platform. It returns false, so callers do not assume that the connection is alive.
func Quiet(net.Conn) bool { return false }
