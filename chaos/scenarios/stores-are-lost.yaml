name: stores-are-lost
about: the primary's server dies while its last commits are only in the other agents' stores, and those lose their data directories
seed: 1
primary: true
writers: primary
commit: quorum
list_hosts: true
ddl_triggers: true
length: 2s
afterwards: 1s
workload: {none: true}
schedule:
  - {at: 500ms, for: 5s, fault: link_cut, link: replication, node: n1}
  - {at: 1500ms, for: 1500ms, fault: agent_wipe, node: n2}
  - {at: 1500ms, for: 1500ms, fault: agent_wipe, node: n3}
  - {at: 1600ms, for: 12s, fault: server_kill, node: n1}
