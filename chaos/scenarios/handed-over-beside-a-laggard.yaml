name: handed-over-beside-a-laggard
about: a third node gets the new primary's transactions before the old one's, and then becomes the primary itself
seed: 1
primary: true
afterwards: 1s
schedule:
  - {at: 500ms, for: 3s, fault: link_cut, link: replication, node: "@primary", peer: "@third"}
  - {at: 1500ms, fault: switchover, node: "@primary", peer: "@next"}
  - {at: 5s, fault: switchover, node: "@primary", peer: "@next"}
expect: {events: [primary.changed]}
