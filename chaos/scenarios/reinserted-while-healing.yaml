name: reinserted-while-healing
about: Survivors delete rows of the lost node and insert them again during the recovery; rows that a laggard got late must not block its apply workers.
seed: 8
nodes: 3
length: 5s
workload: {clients: 4, pace: 4ms, rates: {change: 70, collide: 25, buy: 2, amend: 2, expire: 1}}
schedule:
  - {at: 600ms, for: 5s, fault: link_cut, link: replication, node: n1, peer: n3}
  - {at: 1400ms, for: 4s, fault: server_kill, node: n1}
expect:
  events: [node.failed, recovery.verified, node.rejoined]
