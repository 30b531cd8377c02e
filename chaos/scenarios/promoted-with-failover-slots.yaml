name: promoted-with-failover-slots
about: A standby that lacks the last half second is promoted and written to at once; no purchase is lost or revived, and each line keeps its own.
nodes: 3
readmit: true
failover_grace: 30s
afterwards: 1s
workload: {pace: 20ms, rates: {change: 25, buy: 20, amend: 5, expire: 5}}
schedule:
  - {at: 1s, for: 200ms, fault: failover, node: n1, standby: slots, delay: 500ms}
expect:
  events: [node.rejoined]
