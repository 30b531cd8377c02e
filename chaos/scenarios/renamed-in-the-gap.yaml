name: renamed-in-the-gap
about: A table is renamed while n3 lags behind n1, which is then lost; the gap has rows under both names, and all must arrive.
nodes: 3
schedule:
  - {at: 500ms, for: 27s, until: recovery.verified, fault: link_cut, link: replication, node: n1, peer: n3}
  - {at: 800ms, fault: bulk_load, node: n1}
  - {at: 1200ms, for: 10ms, fault: table_rename, node: n1, peer: n3, delay: 50ms}
  - {at: 2500ms, for: 25s, until: recovery.verified, fault: node_kill, node: n1}
expect:
  events: [node.failed, recovery.verified, node.rejoined]
