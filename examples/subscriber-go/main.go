// Command subscriber-go prints a cluster's events, and goes on when the node that it is connected to is lost.
// It needs nothing but NATS' own client. Name all nodes, and give each subscriber a name of its own:
//
//	export NATS_URL=tls://10.0.0.1:4222,tls://10.0.0.2:4222,tls://10.0.0.3:4222
//	export NATS_CA=secrets/ca.pem NATS_TOKEN=$(cat secrets/nats.reader)
//	go run ./examples/subscriber-go HEALER_APP printer
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: subscriber-go STREAM NAME")
		os.Exit(2)
	}
	fmt.Fprintln(os.Stderr, subscribe(os.Args[1], os.Args[2]))
	os.Exit(1)
}

func subscribe(stream, name string) error {
	options := []nats.Option{
		nats.Token(os.Getenv("NATS_TOKEN")), nats.DontRandomize(),
		nats.MaxReconnects(-1), nats.ReconnectWait(250 * time.Millisecond),
		// A host that vanishes closes no connection. Only pings show that it is gone.
		nats.PingInterval(time.Second), nats.MaxPingsOutstanding(2),
	}
	if ca := os.Getenv("NATS_CA"); ca != "" {
		options = append(options, nats.RootCAs(ca))
	}
	conn, err := nats.Connect(os.Getenv("NATS_URL"), options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}

	// NATS keeps the position under this name. With one event at a time, they stay in order even if a server takes one with it.
	config := jetstream.ConsumerConfig{Durable: name, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 1, AckWait: 2 * time.Second}
	consumer, err := js.CreateOrUpdateConsumer(context.Background(), stream, config)
	if err != nil {
		return err
	}

	last := ""
	for !conn.IsClosed() {
		// A request dies with its server, so each one is short.
		message, err := consumer.Next(jetstream.FetchMaxWait(time.Second))
		if errors.Is(err, nats.ErrTimeout) {
			continue
		}
		if err != nil { // the other servers may be electing a leader
			fmt.Fprintln(os.Stderr, "trying again:", err)
			time.Sleep(250 * time.Millisecond)
			continue
		}
		var event struct{ ID, Type, Subject string }
		if err := json.Unmarshal(message.Data(), &event); err != nil {
			fmt.Fprintln(os.Stderr, "not an event:", err)
		} else if event.ID != last {
			fmt.Println(event.ID, event.Type, event.Subject)
			last = event.ID
		}
		_ = message.Ack() // if this is lost, the event comes again
	}
	return conn.LastError()
}
