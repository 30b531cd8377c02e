// Prints a cluster's events, and goes on when the node that it is connected to is lost.
// It needs Node.js 18 and NATS' own client. Name all nodes, and give each subscriber a name of its own:
//
//   npm install --prefix examples/subscriber-js
//   export NATS_URL=tls://10.0.0.1:4222,tls://10.0.0.2:4222,tls://10.0.0.3:4222
//   export NATS_CA=secrets/ca.pem NATS_TOKEN=$(cat secrets/nats.reader)
//   node examples/subscriber-js/subscriber.mjs HEALER_APP printer
import { setTimeout as sleep } from "node:timers/promises";
import { checkServerIdentity } from "node:tls";
import { AckPolicy, jetstreamManager } from "@nats-io/jetstream";
import { connect, nanos } from "@nats-io/transport-node";

const [stream, name] = process.argv.slice(2);
const { NATS_URL, NATS_CA, NATS_TOKEN } = process.env;
if (!name || !NATS_URL) {
  console.error("usage: NATS_URL=... node subscriber.mjs STREAM NAME");
  process.exit(2);
}

const servers = NATS_URL.split(",");

// The client takes a server with an IP address for "localhost". Accept a certificate for any of the named hosts instead.
function checkNamedHosts(_, certificate) {
  const errors = servers.map((url) => checkServerIdentity(new URL(url).hostname.replace(/[[\]]/g, ""), certificate));
  return errors.includes(undefined) ? undefined : errors[0];
}

const conn = await connect({
  servers,
  noRandomize: true,
  token: NATS_TOKEN || undefined,
  tls: NATS_CA ? { caFile: NATS_CA, checkServerIdentity: checkNamedHosts } : undefined,
  maxReconnectAttempts: -1,
  reconnectTimeWait: 250,
  // A host that vanishes closes no connection. Only pings and timeouts show that it is gone.
  pingInterval: 1000,
  maxPingOut: 2,
  timeout: 2000,
});

// NATS keeps the position under this name. With one event at a time, they stay in order even if a server takes one with it.
const manager = await jetstreamManager(conn);
await manager.consumers.add(stream, { durable_name: name, ack_policy: AckPolicy.Explicit, max_ack_pending: 1, ack_wait: nanos(2000) });
const consumer = await manager.jetstream().consumers.get(stream, name);

let last;
while (!conn.isClosed()) {
  let message;
  try {
    // A request dies with its server, so each one is short. With bind it is sent again as soon as there is another server.
    message = await consumer.next({ expires: 1000, bind: true });
    const event = message?.json();
    if (event && event.id !== last) {
      console.log(event.id, event.type, event.subject);
      last = event.id;
    }
  } catch (error) {
    // The other servers may be electing a leader.
    console.error("trying again:", error.message);
    await sleep(250);
  }
  message?.ack(); // if this is lost, the event comes again
}
throw await conn.closed();
