name: rolled-back-in-the-stores
about: the primary is lost while only the stores have its imports, which were rolled back to a savepoint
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
  - {at: 100ms, for: 7s, fault: link_cut, link: replication, node: n1}
  - {at: 4s, for: 3s, await_writes: true, fault: node_kill, node: n1}
