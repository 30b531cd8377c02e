name: primary-lost-for-good
about: the primary is lost with transactions that nobody has, and never returns, so its clients lose those and nothing else
seed: 1
primary: true
length: 4s
schedule:
  - {at: 500ms, fault: link_cut, link: replication, node: n1, peer: n2}
  - {at: 800ms, fault: link_cut, link: replication, node: n1, peer: n3}
  - {at: 1500ms, fault: node_kill, node: n1}
expect: {lost: [n1], events: [primary.changed]}
