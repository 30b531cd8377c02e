package gossip

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

const (
	// maxPacket is the largest UDP packet, and socketBuffer how much the kernel may keep while none is read.
	maxPacket, socketBuffer = 64 << 10, 2 << 20
	// afterFailure is the pause after a listener has failed, as it does when the process has no file left.
	afterFailure = 200 * time.Millisecond
)

// sockets is the transport on UDP and TCP. memberlist's own allocates room for the largest packet for each one that
// arrives, which would be nearly all the garbage of an idle agent.
type sockets struct {
	at  netip.AddrPort
	tcp *net.TCPListener
	udp *net.UDPConn
	log *slog.Logger

	packets chan *memberlist.Packet
	streams chan net.Conn
	stop    chan struct{}
	once    sync.Once
	done    sync.WaitGroup
}

func openSockets(at netip.AddrPort, log *slog.Logger) (_ *sockets, err error) {
	s := &sockets{log: log, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), stop: make(chan struct{})}
	s.tcp, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return nil, err
	}
	bound, _ := s.tcp.Addr().(*net.TCPAddr)
	s.at = netip.AddrPortFrom(at.Addr(), bound.AddrPort().Port()) // the system's choice for port 0
	s.udp, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(s.at))
	if err != nil {
		return nil, errors.Join(err, s.tcp.Close())
	}
	_ = s.udp.SetReadBuffer(socketBuffer) // with the system's default, a burst loses some packets
	buf := make([]byte, maxPacket)
	s.done.Go(func() { s.serve(s.accept) })
	s.done.Go(func() { s.serve(func() error { return s.receive(buf) }) })
	return s, nil
}

// serve calls next until its socket is closed.
func (s *sockets) serve(next func() error) {
	for {
		err := next()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			s.log.Warn("cannot receive gossip; retrying", "error", err)
			select {
			case <-time.After(afterFailure):
			case <-s.stop:
			}
		}
	}
}

func (s *sockets) accept() error {
	conn, err := s.tcp.Accept()
	if err != nil {
		return err
	}
	select {
	case s.streams <- conn:
	case <-s.stop:
		_ = conn.Close()
	}
	return nil
}

func (s *sockets) receive(buf []byte) error {
	n, from, err := s.udp.ReadFrom(buf)
	if err != nil || n == 0 {
		return err
	}
	select {
	case s.packets <- &memberlist.Packet{Buf: bytes.Clone(buf[:n]), From: from, Timestamp: time.Now()}:
	case <-s.stop:
	}
	return nil
}

// PacketCh implements memberlist.NodeAwareTransport, and so do the methods below.
func (s *sockets) PacketCh() <-chan *memberlist.Packet { return s.packets }

// StreamCh returns the channel of the connections that other agents open to this one.
func (s *sockets) StreamCh() <-chan net.Conn { return s.streams }

// FinalAdvertiseAddr is the address that the configuration has, or else that of the sockets.
func (s *sockets) FinalAdvertiseAddr(ip string, port int) (net.IP, int, error) {
	if ip == "" {
		ip, port = s.at.Addr().String(), int(s.at.Port())
	}
	addr, err := netip.ParseAddr(ip)
	return addr.Unmap().AsSlice(), port, err
}

// WriteTo sends a packet.
func (s *sockets) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := net.ResolveUDPAddr("udp", addr)
	if err == nil {
		_, err = s.udp.WriteTo(b, to)
	}
	return time.Now(), err
}

// WriteToAddress is WriteTo.
func (s *sockets) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	return s.WriteTo(b, a.Addr)
}

// DialTimeout opens a stream.
func (*sockets) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return (&net.Dialer{Timeout: timeout}).Dial("tcp", addr)
}

// DialAddressTimeout is DialTimeout.
func (s *sockets) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	return s.DialTimeout(a.Addr, timeout)
}

// Shutdown closes the sockets, and waits for their readers.
func (s *sockets) Shutdown() (err error) {
	s.once.Do(func() {
		close(s.stop)
		err = errors.Join(s.tcp.Close(), s.udp.Close())
	})
	s.done.Wait()
	return err
}
