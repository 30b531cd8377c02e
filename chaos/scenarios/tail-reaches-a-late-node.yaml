name: tail-reaches-a-late-node
about: only a node that is down during the failover has the primary's last commits, which must not reach the others when it is back
seed: 1
nodes: 5
primary: true
writers: primary
commit: quorum
afterwards: 1s
schedule:
  - {at: 500ms, for: 9s, fault: link_cut, link: replication, node: n1, peer: n3}
  - {at: 500ms, for: 9s, fault: link_cut, link: replication, node: n1, peer: n4}
  - {at: 500ms, for: 9s, fault: link_cut, link: replication, node: n1, peer: n5}
  - {at: 1500ms, for: 6s, fault: node_kill, node: n2}
  - {at: 1500ms, for: 14s, fault: node_kill, node: n1}
expect: {events: [primary.changed]}
