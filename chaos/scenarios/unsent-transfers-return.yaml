name: unsent-transfers-return
about: the primary is lost with transactions that nobody has, and returns when its successor has written some of their rows
seed: 1
primary: true
afterwards: 2s
schedule:
  - {at: 500ms, for: 3s, fault: link_cut, link: replication, node: "@primary"}
  - {at: 1s, for: 2500ms, fault: node_kill, node: "@primary"}
expect: {events: [primary.changed, node.rejoined]}
