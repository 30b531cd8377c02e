name: deployed-under-conflicts
about: two releases migrate one node, while all nodes write the same rows and a link is slow
seed: 2
hands_off: true
length: 4s
afterwards: 1s
workload: {clients: 1, pace: 100ms}
schedule:
  - {at: 0s, for: 3s, fault: link_slow, link: replication, node: n1, peer: n2, delay: 100ms}
  - {at: 1s, fault: deploy, node: n2}
  - {at: 2s, fault: deploy, node: n2}
expect: {events: [schema.synced]}
