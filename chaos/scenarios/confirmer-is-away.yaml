name: confirmer-is-away
about: the primary is lost for good while the only node that has its last acknowledged commits is down, and none of them may be missing
seed: 1
primary: true
commit: quorum
afterwards: 1s
schedule:
  - {at: 500ms, for: 4s, fault: link_cut, link: replication, node: n1, peer: n2}
  - {at: 500ms, for: 4s, fault: link_cut, link: sql, node: n2, peer: n1}
  - {at: 1500ms, for: 4s, fault: server_kill, node: n3}
  - {at: 1600ms, fault: node_kill, node: n1}
expect: {lost: [n1], events: [primary.changed]}
