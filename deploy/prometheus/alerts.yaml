# Alerts for Prometheus. Every agent sees the whole cluster, so most are over all of them:
# one agent that does not answer must not hide what the others see. Load the file with
# rule_files; the scrape job has to give each agent's `api` address as a target. Where one
# Prometheus watches several clusters, give their targets a label `cluster` each: the rules
# keep clusters apart by it.
groups:
  - name: healer
    rules:
      - alert: HealerCritical
        expr: max by (cluster) (healer_state{state="critical"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: An operator has to act, or data is at risk
          description: "`healer status` names what is wrong and what fixes it."
      - alert: HealerDegraded
        expr: max by (cluster) (healer_state{state="degraded"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster has not been healthy for 15 minutes
          description: "A node is lost, late or fenced off: `healer status`."
      - alert: HealerNodeLost
        expr: max by (cluster, node) (healer_node_life{life="failed"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.node }} is lost"
          description: "The survivors are healed without it; it is taken back when it returns."
      - alert: HealerNoPrimary
        expr: max by (cluster) (healer_primary) == 0 and max by (cluster) (healer_primary_term) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node answers /primary with 200
          description: "Clients that need a single writer cannot write: `healer status` says why."
      - alert: HealerLinkStopped
        expr: max by (cluster, node, provider) (healer_link_stopped_seconds) > 15
        labels: {severity: critical}
        annotations:
          summary: "Nothing of {{ $labels.provider }} arrives at {{ $labels.node }}"
          description: "`healer status` names the cause and the remedy."
      - alert: HealerNodeFlapping
        expr: max by (cluster, node) (healer_node_condition{condition="flapping"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} fails again and again"
          description: "It is taken back only after it has answered for the hold-down. See docs/reference/detection.md#flapping."
      - alert: HealerAgentGone
        expr: max by (cluster, node) (healer_agent_alive) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The agent of {{ $labels.node }} is gone"
          description: "Start it. While it is gone, it has no vote when a node fails, and nobody moves its recovery slots."
      - alert: HealerBlind
        expr: time() - max by (cluster) (healer_observed_timestamp_seconds) > 60
        labels: {severity: critical}
        annotations:
          summary: No agent has read the mesh for a minute
          description: "Nothing would be healed now."
      - alert: HealerAbsent
        expr: absent(healer_build_info)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No agent of Healer answers Prometheus
          description: "Nothing would be healed now, if none runs."
      - alert: HealerNodeNotReady
        expr: min by (cluster, node) (healer_node_ready) == 0 and on (cluster, node) max by (cluster, node) (healer_node_reachable) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} takes no part in recoveries"
          description: "`healer doctor` says what it lacks and what fixes it."
      - alert: HealerOriginLag
        expr: max by (cluster, origin, node) (healer_origin_lag_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is more than a minute behind {{ $labels.origin }}"
          description: "While it lasts a loss of {{ $labels.origin }} leaves a large gap. See the subscription's worker on {{ $labels.node }} and what blocks it."
      - alert: HealerRowsDiffer
        expr: max by (cluster, table) (healer_differing_rows) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Rows of {{ $labels.table }} are not the same on all nodes"
          description: "`healer status` names some, `healer verify --repair --dry-run` shows what would make them equal."
      - alert: HealerSlotAtRisk
        expr: max by (cluster, node, for, kind) (healer_slot_at_risk) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} slot on {{ $labels.node }} holds back much WAL{{ with $labels.for }} for {{ . }}{{ end }}"
          description: "See `slots.warn_bytes` and `slots.max_bytes` in docs/reference/configuration.md."
      - alert: HealerSlotLost
        expr: max by (cluster, node, for, kind) (healer_slot_wal_status{status=~"lost|unreserved", kind!="history"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "A {{ $labels.kind }} slot on {{ $labels.node }} loses its WAL for {{ $labels.for }}"
          description: "A gap of {{ $labels.for }} may be healed as rows only. See max_slot_wal_keep_size."
      - alert: HealerOnlyOnLostNode
        expr: max by (cluster, node) (healer_lost_unsent_bytes) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} may have transactions that no survivor has"
          description: "Keep its disk. See docs/start/choosing.md#unsent-commits."
      - alert: HealerRefuses
        expr: max by (cluster, subject, reason) (healer_refusals) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The recovery of {{ $labels.subject }} is refused: {{ $labels.reason }}"
          description: "The remedy is in `healer status` and in docs/operating/troubleshooting.md."
      - alert: HealerRecoveryFailed
        expr: time() - max by (cluster, kind, reason) (healer_recovery_last_end_timestamp_seconds{result="failed"}) < 600
        labels: {severity: critical}
        annotations:
          summary: "A {{ $labels.kind }} failed: {{ $labels.reason }}"
          description: "It is tried again by itself where that can help: `healer recovery show last`."
      - alert: HealerNodeLeftOut
        expr: time() - max by (cluster, kind, reason) (healer_recovery_last_end_timestamp_seconds{result="incomplete"}) < 600
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.kind }} has left out a node that is not lost: {{ $labels.reason }}"
          description: "Its rows may differ: docs/operating/troubleshooting.md#when-a-recovery-leaves-a-node-out."
      - alert: HealerPaused
        expr: max by (cluster) (healer_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Healing has been paused for an hour
          description: "`healer resume` ends it."
      - alert: HealerFalseSuspicions
        expr: max by (cluster, node) (increase(healer_false_suspicions_total[1h])) > 20
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is suspected and cleared again and again"
          description: "It is slow, or the network loses packets: see the round trips in healer status --all, and docs/reference/detection.md."
      - alert: HealerEventsWait
        expr: max by (cluster, instance) (healer_outbox_depth) > 1000
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver its events to NATS"
          description: "Recoveries do not wait for it; hooks and subscribers do."
      - alert: HealerMixedVersions
        expr: count by (cluster) (count by (cluster, version) (healer_build_info)) > 1
        for: 24h
        labels: {severity: warning}
        annotations:
          summary: The agents run several versions for a day
          description: "An upgrade was not finished: `healer status` shows which agent runs which version."
      - alert: HealerHookGivenUp
        expr: sum by (cluster, hook) (increase(healer_hook_events_given_up_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Hook {{ $labels.hook }} did not take an event"
          description: "The agents' logs say why."
      - alert: HealerGossipKeys
        expr: max by (cluster, instance) (healer_gossip_key_problem) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its file of gossip keys"
          description: "It goes on with the keys that it has read before."
      - alert: HealerSecondAgent
        expr: max by (cluster, instance) (healer_gossip_second_agent) == 1
        labels: {severity: critical}
        annotations:
          summary: "Another agent uses the name of {{ $labels.instance }}"
          description: "It is refused. Stop one of the two."
