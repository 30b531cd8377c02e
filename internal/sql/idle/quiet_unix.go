//go:build unix

package idle

import (
	"net"
	"syscall"

	"golang.org/x/sys/unix"
)

// Quiet reports whether an idle connection is open and has nothing to read, without a round trip. That is enough to tell that it
// is alive: a server that stops sends a message or closes the socket, and TCP keepalives detect a host that is gone.
func Quiet(conn net.Conn) bool {
	for {
		inner, wrapped := conn.(interface{ NetConn() net.Conn })
		if !wrapped {
			break
		}
		conn = inner.NetConn()
	}
	c, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return false
	}
	var nothing error
	err = raw.Control(func(fd uintptr) {
		_, _, nothing = unix.Recvfrom(int(fd), make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
	})
	return err == nil && nothing == unix.EAGAIN
}
