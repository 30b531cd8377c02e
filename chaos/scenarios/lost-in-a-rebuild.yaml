name: lost-in-a-rebuild
about: a follower cannot apply a transaction, and the primary is lost while agents rebuild it
seed: 1
primary: true
writers: primary
commit: quorum
list_hosts: true
ddl_triggers: true
tutorial: true
savepoints: true
afterwards: 1s
schedule:
  - {at: 500ms, for: 3m, until: node.rejoined, fault: apply_refuse, node: n3, peer: "@primary"}
  - {after: step copy, for: 5s, fault: node_kill, node: "@primary"}
