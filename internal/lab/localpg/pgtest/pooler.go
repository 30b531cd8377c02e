package pgtest

import (
	"context"
	"errors"
	"net"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"healer/internal/lab/localpg"
)

// Pooler starts a simulated connection pooler in transaction mode in front of a server,
// and returns the DSN that leads there. It accepts every client itself, with a process id
// of its own, uses a server connection for each transaction, and outlives the server:
// then it answers with its own errors. The server must not ask for passwords.
func Pooler(tb testing.TB, s *localpg.Server) (dsn string) {
	tb.Helper()
	var config net.ListenConfig
	l, err := config.Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	p := &pooler{server: s.Addr(), clients: map[net.Conn]bool{}}
	var serving sync.WaitGroup
	serving.Go(func() { p.accept(l, &serving) })
	tb.Cleanup(func() {
		_ = l.Close()
		p.end()
		serving.Wait()
	})
	_, port, _ := net.SplitHostPort(l.Addr().String())
	return s.DSN() + " port=" + port
}

type pooler struct {
	server string

	mu      sync.Mutex
	clients map[net.Conn]bool // nil once it has ended
}

func (p *pooler) accept(l net.Listener, serving *sync.WaitGroup) {
	for {
		conn, err := l.Accept()
		if err != nil {
			return
		}
		serving.Go(func() {
			if p.keep(conn) {
				_ = p.serve(conn) // how it ended does not matter
				p.drop(conn)
			}
			_ = conn.Close()
		})
	}
}

// keep registers a connection, for end to close it; it returns false when the pooler has
// ended.
func (p *pooler) keep(conn net.Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.clients == nil {
		return false
	}
	p.clients[conn] = true
	return true
}

func (p *pooler) drop(conn net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.clients, conn)
}

func (p *pooler) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for conn := range p.clients {
		_ = conn.Close()
	}
	p.clients = nil
}

// poolerPID is the process id that it reports to clients; no process here has it.
const poolerPID = 1 << 30

// serve handles one client until it disconnects, or until the server does not answer.
func (p *pooler) serve(conn net.Conn) error {
	client := pgproto3.NewBackend(conn, conn)
	params, err := startup(client, conn)
	if err != nil {
		return err
	}
	client.Send(&pgproto3.AuthenticationOk{})
	client.Send(&pgproto3.ParameterStatus{Name: "standard_conforming_strings", Value: "on"})
	client.Send(&pgproto3.ParameterStatus{Name: "client_encoding", Value: "UTF8"})
	client.Send(&pgproto3.BackendKeyData{ProcessID: poolerPID, SecretKey: []byte{1, 2, 3, 4}})
	client.Send(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	if err := client.Flush(); err != nil {
		return err
	}
	for {
		if err := p.transaction(client, params); err != nil {
			client.Send(&pgproto3.ErrorResponse{Severity: "FATAL", Code: "08P01", Message: "server login has been failing, try again later (server_login_retry)"})
			return errors.Join(err, client.Flush())
		}
	}
}

// startup reads a client's startup packet, and declines encryption.
func startup(client *pgproto3.Backend, conn net.Conn) (map[string]string, error) {
	for {
		msg, err := client.ReceiveStartupMessage()
		if err != nil {
			return nil, err
		}
		switch msg := msg.(type) {
		case *pgproto3.StartupMessage:
			return msg.Parameters, nil
		case *pgproto3.SSLRequest, *pgproto3.GSSEncRequest:
			if _, err := conn.Write([]byte{'N'}); err != nil {
				return nil, err
			}
		default:
			return nil, errors.New("not a startup packet")
		}
	}
}

// transaction waits for the client, and forwards its messages until the transaction has
// ended.
func (p *pooler) transaction(client *pgproto3.Backend, params map[string]string) error {
	msg, err := client.Receive()
	if err != nil {
		return err
	}
	var dialer net.Dialer
	conn, err := dialer.DialContext(context.Background(), "tcp", p.server)
	if err != nil {
		return err
	}
	if !p.keep(conn) {
		return errors.Join(net.ErrClosed, conn.Close())
	}
	defer func() {
		p.drop(conn)
		_ = conn.Close()
	}()
	server := pgproto3.NewFrontend(conn, conn)
	server.Send(&pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: params})
	if _, err := answer(server, func(pgproto3.BackendMessage) {}); err != nil {
		return err
	}
	for {
		server.Send(msg)
		switch msg.(type) {
		case *pgproto3.Terminate:
			return errors.Join(server.Flush(), net.ErrClosed)
		case *pgproto3.Query, *pgproto3.Sync:
			status, err := answer(server, client.Send)
			if err != nil {
				return err
			}
			if err := client.Flush(); err != nil || status == 'I' {
				return err
			}
		}
		msg, err = client.Receive()
		if err != nil {
			return err
		}
	}
}

// answer forwards the server's messages until it is ready for a query, and returns the
// transaction status.
func answer(server *pgproto3.Frontend, pass func(pgproto3.BackendMessage)) (status byte, err error) {
	if err := server.Flush(); err != nil {
		return 0, err
	}
	for {
		msg, err := server.Receive()
		if err != nil {
			return 0, err
		}
		pass(msg)
		if ready, ok := msg.(*pgproto3.ReadyForQuery); ok {
			return ready.TxStatus, nil
		}
	}
}
