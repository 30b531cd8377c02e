package gossip

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
)

// How memberlist 0.7 encrypts what it sends (its net.go and security.go): a packet
// is version, nonce, ciphertext, with the label as additional data; a stream is
// one frame of encryptMsg, length and the same, with frame header and label as
// additional data. The guard decrypts both only to authenticate the sender, and
// passes them on as they were.
const (
	cipherVersion  = 1  // AES-GCM without padding
	encryptMsg     = 10 // the type of an encrypted frame
	frameHeader    = 5  // its type and length
	nonceSize      = 12
	maxFrame       = 20 << 20 // memberlist's own limit
	msgpackMapMask = 0xf0
	msgpackMap     = 0x80
)

// decrypts reports whether data was encrypted with one of the current keys.
func (k *keyring) decrypts(data, additional []byte) bool {
	if len(data) < 1+nonceSize || data[0] != cipherVersion {
		return false
	}
	nonce, text := data[1:1+nonceSize], data[1+nonceSize:]
	for _, gcm := range *k.ciphers.Load() {
		if _, err := gcm.Open(nil, nonce, text, additional); err == nil {
			return true
		}
	}
	return false
}

// packet returns why a packet, without its label, is refused; empty when it is not.
func (k *keyring) packet(buf []byte, label string) Reason {
	switch {
	case k == nil && encryptedPacket(buf):
		return Encrypted
	case k == nil || k.decrypts(buf, []byte(label)):
		return ""
	case encryptedPacket(buf):
		return WrongKey
	default:
		return NotEncrypted
	}
}

// encryptedPacket reports whether the packet looks encrypted. Version 1 is also the
// type of an indirect ping, after which a map follows: one of sixteen encrypted
// packets looks like that, and memberlist ignores it then.
func encryptedPacket(buf []byte) bool {
	return len(buf) > 1+nonceSize && buf[0] == cipherVersion && buf[1]&msgpackMapMask != msgpackMap
}

// stream reads the first frame of a stream and returns a connection from which it
// can be read again, or why it is refused. An error is the connection's own.
func (k *keyring) stream(conn net.Conn, label string) (net.Conn, Reason, error) {
	head := make([]byte, frameHeader)
	if _, err := io.ReadFull(conn, head[:1]); err != nil {
		return nil, "", err
	}
	switch encrypted := head[0] == encryptMsg; {
	case k == nil && encrypted:
		return nil, Encrypted, nil
	case k == nil:
		return &replay{Conn: conn, first: bytes.NewReader(head[:1])}, "", nil
	case !encrypted:
		return nil, NotEncrypted, nil
	}
	if _, err := io.ReadFull(conn, head[1:]); err != nil {
		return nil, "", err
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxFrame {
		return nil, Malformed, nil
	}
	// The buffer grows as the frame arrives: a false length allocates nothing.
	var frame bytes.Buffer
	frame.Write(head)
	if _, err := io.CopyN(&frame, conn, int64(size)); err != nil {
		return nil, "", err
	}
	if !k.decrypts(frame.Bytes()[frameHeader:], slices.Concat(head, []byte(label))) {
		return nil, WrongKey, nil
	}
	return &replay{Conn: conn, first: bytes.NewReader(frame.Bytes())}, "", nil
}

// replay is a connection whose first bytes were read already.
type replay struct {
	net.Conn
	first *bytes.Reader
}

// Read implements net.Conn.
func (r *replay) Read(b []byte) (int, error) {
	if r.first.Len() > 0 {
		return r.first.Read(b)
	}
	return r.Conn.Read(b)
}

// dialed is a connection that this agent has opened. The answer on it must be
// encrypted with a current key like everything else.
type dialed struct {
	net.Conn
	keys  *keyring
	label string
	once  sync.Once
	in    net.Conn
	err   error
}

// Read implements net.Conn.
func (d *dialed) Read(b []byte) (int, error) {
	d.once.Do(func() {
		var why Reason
		d.in, why, d.err = d.keys.stream(d.Conn, d.label)
		if why != "" {
			d.err = fmt.Errorf("this agent rejected the response of the agent at %s (%s): "+
				"check that both have the same cluster name and the same gossip keys", d.RemoteAddr(), why)
		}
	})
	if d.err != nil {
		return 0, d.err
	}
	return d.in.Read(b)
}
