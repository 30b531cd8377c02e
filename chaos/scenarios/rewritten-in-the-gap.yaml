name: rewritten-in-the-gap
about: A migration rewrites the tables while n3 lags behind n1, which is then lost; the stale rows of n3 look new, and must not win.
nodes: 3
epoch: 1
schedule:
  - {at: 700ms, for: 27s, until: recovery.verified, fault: link_cut, link: replication, node: n1, peer: n3}
  - {at: 1s, fault: purge, node: n1}
  - {at: 1500ms, for: 10ms, fault: table_rewrite, table: item, hidden: true, delay: 50ms}
  - {at: 2s, for: 10ms, fault: table_rewrite, table: account}
  - {at: 2200ms, for: 25s, until: recovery.verified, fault: server_kill, node: n1}
expect:
  events: [node.failed, recovery.verified, node.rejoined]
