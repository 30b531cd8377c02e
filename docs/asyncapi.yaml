# Made from the Go types by: go test ./events/schema -args -rewrite
asyncapi: 3.0.0
info:
  title: Healer's events
  version: '1'
  description: >-
    What Healer publishes about an active-active PostgreSQL cluster. docs/reference/events.md says
    how to read it, and what is guaranteed.
defaultContentType: application/cloudevents+json
servers:
  agents:
    host: '{host}:4222'
    protocol: nats
    description: The NATS that the agents embed, at nats.client of any node, or that of nats.url.
    variables:
      host: {description: Where an agent runs.}
channels:
  node_suspected:
    address: healer.v1.{cluster}.node.suspected
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_suspected'}
  node_refuted:
    address: healer.v1.{cluster}.node.refuted
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_refuted'}
  node_failed:
    address: healer.v1.{cluster}.node.failed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_failed'}
  node_left:
    address: healer.v1.{cluster}.node.left
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_left'}
  node_returned:
    address: healer.v1.{cluster}.node.returned
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_returned'}
  node_rejoined:
    address: healer.v1.{cluster}.node.rejoined
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_rejoined'}
  node_flapping:
    address: healer.v1.{cluster}.node.flapping
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_flapping'}
  node_unwatched:
    address: healer.v1.{cluster}.node.unwatched
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_unwatched'}
  node_watched:
    address: healer.v1.{cluster}.node.watched
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_watched'}
  divergence_found:
    address: healer.v1.{cluster}.divergence.found
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/divergence_found'}
  divergence_repaired:
    address: healer.v1.{cluster}.divergence.repaired
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/divergence_repaired'}
  finding_raised:
    address: healer.v1.{cluster}.finding.raised
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/finding_raised'}
  finding_noted:
    address: healer.v1.{cluster}.finding.noted
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/finding_noted'}
  finding_cleared:
    address: healer.v1.{cluster}.finding.cleared
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/finding_cleared'}
  repair_superseded:
    address: healer.v1.{cluster}.repair.superseded
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/repair_superseded'}
  schema_synced:
    address: healer.v1.{cluster}.schema.synced
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/schema_synced'}
  link_healed:
    address: healer.v1.{cluster}.link.healed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/link_healed'}
  repair_saved:
    address: healer.v1.{cluster}.repair.saved
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/repair_saved'}
  repair_held:
    address: healer.v1.{cluster}.repair.held
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/repair_held'}
  node_maintenance:
    address: healer.v1.{cluster}.node.maintenance
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_maintenance'}
  node_dropped:
    address: healer.v1.{cluster}.node.dropped
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/node_dropped'}
  agent_refused:
    address: healer.v1.{cluster}.agent.refused
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/agent_refused'}
  primary_changed:
    address: healer.v1.{cluster}.primary.changed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/primary_changed'}
  recovery_planned:
    address: healer.v1.{cluster}.recovery.planned
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_planned'}
  recovery_refused:
    address: healer.v1.{cluster}.recovery.refused
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_refused'}
  recovery_started:
    address: healer.v1.{cluster}.recovery.started
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_started'}
  recovery_ended:
    address: healer.v1.{cluster}.recovery.ended
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_ended'}
  recovery_step:
    address: healer.v1.{cluster}.recovery.step
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_step'}
  recovery_verified:
    address: healer.v1.{cluster}.recovery.verified
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_verified'}
  recovery_incomplete:
    address: healer.v1.{cluster}.recovery.incomplete
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_incomplete'}
  recovery_failed:
    address: healer.v1.{cluster}.recovery.failed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_failed'}
  recovery_cancelled:
    address: healer.v1.{cluster}.recovery.cancelled
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_cancelled'}
  recovery_acknowledged:
    address: healer.v1.{cluster}.recovery.acknowledged
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/recovery_acknowledged'}
  link_relayed:
    address: healer.v1.{cluster}.link.relayed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/link_relayed'}
  link_stalled:
    address: healer.v1.{cluster}.link.stalled
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/link_stalled'}
  link_restored:
    address: healer.v1.{cluster}.link.restored
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/link_restored'}
  slot_created:
    address: healer.v1.{cluster}.slot.created
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/slot_created'}
  slot_at_risk:
    address: healer.v1.{cluster}.slot.at_risk
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/slot_at_risk'}
  slot_released:
    address: healer.v1.{cluster}.slot.released
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/slot_released'}
  control_paused:
    address: healer.v1.{cluster}.control.paused
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/control_paused'}
  control_resumed:
    address: healer.v1.{cluster}.control.resumed
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/control_resumed'}
  quorum_waived:
    address: healer.v1.{cluster}.quorum.waived
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/quorum_waived'}
  quorum_required:
    address: healer.v1.{cluster}.quorum.required
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/quorum_required'}
  journal_entry:
    address: healer.v1.{cluster}.journal.entry
    parameters:
      cluster: {$ref: '#/components/parameters/cluster'}
    messages:
      event: {$ref: '#/components/messages/journal_entry'}
operations:
  tell_node_suspected:
    action: send
    summary: 'A member accuses the node, and it has not answered since.'
    channel: {$ref: '#/channels/node_suspected'}
  tell_node_refuted:
    action: send
    summary: 'The suspicion is over: the node answers.'
    channel: {$ref: '#/channels/node_refuted'}
  tell_node_failed:
    action: send
    summary: 'The node is judged lost.'
    channel: {$ref: '#/channels/node_failed'}
  tell_node_left:
    action: send
    summary: 'The node was stopped as planned.'
    channel: {$ref: '#/channels/node_left'}
  tell_node_returned:
    action: send
    summary: 'A lost node answers again.'
    channel: {$ref: '#/channels/node_returned'}
  tell_node_rejoined:
    action: send
    summary: 'A returned node has rejoined, also by a readmission or a rebuild.'
    channel: {$ref: '#/channels/node_rejoined'}
  tell_node_flapping:
    action: send
    summary: 'The node fails again and again: its hold-down grows.'
    channel: {$ref: '#/channels/node_flapping'}
  tell_node_unwatched:
    action: send
    summary: 'The node''s agent is gone, but its server answers.'
    channel: {$ref: '#/channels/node_unwatched'}
  tell_node_watched:
    action: send
    summary: 'A node that was unwatched, or has left, has an agent again.'
    channel: {$ref: '#/channels/node_watched'}
  tell_divergence_found:
    action: send
    summary: 'With `verification.mode: continuous`: a row is not the same on all nodes.'
    channel: {$ref: '#/channels/divergence_found'}
  tell_divergence_repaired:
    action: send
    summary: 'The row is equal again.'
    channel: {$ref: '#/channels/divergence_repaired'}
  tell_finding_raised:
    action: send
    summary: 'A constraint is broken on the node, or some of its changes do not arrive although its links move. Repeated once a day.'
    channel: {$ref: '#/channels/finding_raised'}
  tell_finding_noted:
    action: send
    summary: 'A failover would change roles or settings, or lose what is not replicated.'
    channel: {$ref: '#/channels/finding_noted'}
  tell_finding_cleared:
    action: send
    summary: 'Such a finding is gone, and none is new.'
    channel: {$ref: '#/channels/finding_cleared'}
  tell_repair_superseded:
    action: send
    summary: 'A readmission has kept only one version of rows that both sides had written.'
    channel: {$ref: '#/channels/repair_superseded'}
  tell_schema_synced:
    action: send
    summary: 'The other nodes have got the schema changes of one.'
    channel: {$ref: '#/channels/schema_synced'}
  tell_link_healed:
    action: send
    summary: 'A plan for stopped links is done.'
    channel: {$ref: '#/channels/link_healed'}
  tell_repair_saved:
    action: send
    summary: 'An agent has begun to replace rows, and saves them for an undo.'
    channel: {$ref: '#/channels/repair_saved'}
  tell_repair_held:
    action: send
    summary: 'A repair waits for approval.'
    channel: {$ref: '#/channels/repair_held'}
  tell_node_maintenance:
    action: send
    summary: 'An operator has begun or ended a maintenance.'
    channel: {$ref: '#/channels/node_maintenance'}
  tell_node_dropped:
    action: send
    summary: 'An operator has removed a lost node from the survivors.'
    channel: {$ref: '#/channels/node_dropped'}
  tell_agent_refused:
    action: send
    summary: 'A second agent uses the name of a running one.'
    channel: {$ref: '#/channels/agent_refused'}
  tell_primary_changed:
    action: send
    summary: 'Another node is the primary, and answers `/primary` with 200.'
    channel: {$ref: '#/channels/primary_changed'}
  tell_recovery_planned:
    action: send
    summary: 'There is a plan for a lost or returned node, or it has become final or, with `mode: advise`, has changed.'
    channel: {$ref: '#/channels/recovery_planned'}
  tell_recovery_refused:
    action: send
    summary: 'Nothing can be done about a lost or returned node at present.'
    channel: {$ref: '#/channels/recovery_refused'}
  tell_recovery_started:
    action: send
    summary: 'A run of a plan has begun. A recovery that is resumed has several runs.'
    channel: {$ref: '#/channels/recovery_started'}
  tell_recovery_ended:
    action: send
    summary: 'A run without another result has ended, such as the comparison after a rejoin.'
    channel: {$ref: '#/channels/recovery_ended'}
  tell_recovery_step:
    action: send
    summary: 'A step of a plan has ended.'
    channel: {$ref: '#/channels/recovery_step'}
  tell_recovery_verified:
    action: send
    summary: 'The survivors have all that any of them has of the lost node, and every row that it touched is equal.'
    channel: {$ref: '#/channels/recovery_verified'}
  tell_recovery_incomplete:
    action: send
    summary: 'The same, but a live node was left out: its rows may differ. `recovery.verified` follows when none is left out any more.'
    channel: {$ref: '#/channels/recovery_incomplete'}
  tell_recovery_failed:
    action: send
    summary: 'A run has failed.'
    channel: {$ref: '#/channels/recovery_failed'}
  tell_recovery_cancelled:
    action: send
    summary: 'An operator has cancelled a recovery.'
    channel: {$ref: '#/channels/recovery_cancelled'}
  tell_recovery_acknowledged:
    action: send
    summary: 'An operator lets a failed recovery be retried.'
    channel: {$ref: '#/channels/recovery_acknowledged'}
  tell_link_relayed:
    action: send
    summary: 'A link without a route or a slot is relayed through a third node from now on. The subject is the subscriber.'
    channel: {$ref: '#/channels/link_relayed'}
  tell_link_stalled:
    action: send
    summary: 'A link between two live nodes is stalled or failing, or the kind of its cause has changed. The subject is the subscriber.'
    channel: {$ref: '#/channels/link_stalled'}
  tell_link_restored:
    action: send
    summary: 'The link delivers again. The data is that of the stop which has ended.'
    channel: {$ref: '#/channels/link_restored'}
  tell_slot_created:
    action: send
    summary: 'A recovery slot exists and covers its peer.'
    channel: {$ref: '#/channels/slot_created'}
  tell_slot_at_risk:
    action: send
    summary: 'A slot holds back more WAL than `slots.warn_bytes`, or loses WAL that it needs.'
    channel: {$ref: '#/channels/slot_at_risk'}
  tell_slot_released:
    action: send
    summary: 'A slot was dropped because it held back too much WAL for a lost node.'
    channel: {$ref: '#/channels/slot_released'}
  tell_control_paused:
    action: send
    summary: 'An operator has paused recoveries, of one node or of all.'
    channel: {$ref: '#/channels/control_paused'}
  tell_control_resumed:
    action: send
    summary: 'A pause has ended, by an operator or by itself.'
    channel: {$ref: '#/channels/control_resumed'}
  tell_quorum_waived:
    action: send
    summary: 'An operator lets commits go on without a quorum.'
    channel: {$ref: '#/channels/quorum_waived'}
  tell_quorum_required:
    action: send
    summary: 'A waiver has ended, by an operator or by itself: commits wait for a quorum again.'
    channel: {$ref: '#/channels/quorum_required'}
  tell_journal_entry:
    action: send
    summary: 'A line of the journal of a run, selected only by its name or `>`. Its fields may change with any release.'
    channel: {$ref: '#/channels/journal_entry'}
components:
  parameters:
    cluster: {description: The name of the cluster in its file.}
  correlationIds:
    recovery:
      description: The events of one recovery have its id.
      location: $message.payload#/recovery
  schemas:
    headers:
      type: object
      properties:
        Nats-Msg-Id: {type: string, description: The id of the event.}
        Content-Type: {const: application/cloudevents+json}
  messages:
    node_suspected:
      name: healer.v1.node.suspected
      title: node.suspected
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.suspected}
              severity: {const: warning}
              data: {$ref: ../events/schema/node.suspected.json}
    node_refuted:
      name: healer.v1.node.refuted
      title: node.refuted
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.refuted}
              severity: {const: info}
              data: {$ref: ../events/schema/node.refuted.json}
    node_failed:
      name: healer.v1.node.failed
      title: node.failed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.failed}
              severity: {const: critical}
              data: {$ref: ../events/schema/node.failed.json}
    node_left:
      name: healer.v1.node.left
      title: node.left
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.left}
              severity: {const: info}
              data: {$ref: ../events/schema/node.left.json}
    node_returned:
      name: healer.v1.node.returned
      title: node.returned
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.returned}
              severity: {const: info}
              data: {$ref: ../events/schema/node.returned.json}
    node_rejoined:
      name: healer.v1.node.rejoined
      title: node.rejoined
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.rejoined}
              severity: {const: info}
              data: {$ref: ../events/schema/node.rejoined.json}
    node_flapping:
      name: healer.v1.node.flapping
      title: node.flapping
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.flapping}
              severity: {const: warning}
              data: {$ref: ../events/schema/node.flapping.json}
    node_unwatched:
      name: healer.v1.node.unwatched
      title: node.unwatched
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.unwatched}
              severity: {const: warning}
              data: {$ref: ../events/schema/node.unwatched.json}
    node_watched:
      name: healer.v1.node.watched
      title: node.watched
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.watched}
              severity: {const: info}
              data: {$ref: ../events/schema/node.watched.json}
    divergence_found:
      name: healer.v1.divergence.found
      title: divergence.found
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.divergence.found}
              severity: {const: critical}
              data: {$ref: ../events/schema/divergence.found.json}
    divergence_repaired:
      name: healer.v1.divergence.repaired
      title: divergence.repaired
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.divergence.repaired}
              severity: {const: info}
              data: {$ref: ../events/schema/divergence.repaired.json}
    finding_raised:
      name: healer.v1.finding.raised
      title: finding.raised
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.finding.raised}
              severity: {const: critical}
              data: {$ref: ../events/schema/finding.raised.json}
    finding_noted:
      name: healer.v1.finding.noted
      title: finding.noted
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.finding.noted}
              severity: {const: info}
              data: {$ref: ../events/schema/finding.noted.json}
    finding_cleared:
      name: healer.v1.finding.cleared
      title: finding.cleared
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.finding.cleared}
              severity: {const: info}
              data: {$ref: ../events/schema/finding.cleared.json}
    repair_superseded:
      name: healer.v1.repair.superseded
      title: repair.superseded
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.repair.superseded}
              severity: {const: warning}
              data: {$ref: ../events/schema/repair.superseded.json}
    schema_synced:
      name: healer.v1.schema.synced
      title: schema.synced
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.schema.synced}
              severity: {const: info}
              data: {$ref: ../events/schema/schema.synced.json}
    link_healed:
      name: healer.v1.link.healed
      title: link.healed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.link.healed}
              severity: {const: info}
              data: {$ref: ../events/schema/link.healed.json}
    repair_saved:
      name: healer.v1.repair.saved
      title: repair.saved
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.repair.saved}
              severity: {const: info}
              data: {$ref: ../events/schema/repair.saved.json}
    repair_held:
      name: healer.v1.repair.held
      title: repair.held
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.repair.held}
              severity: {const: critical}
              data: {$ref: ../events/schema/repair.held.json}
    node_maintenance:
      name: healer.v1.node.maintenance
      title: node.maintenance
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.maintenance}
              severity: {const: warning}
              data: {$ref: ../events/schema/node.maintenance.json}
    node_dropped:
      name: healer.v1.node.dropped
      title: node.dropped
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.node.dropped}
              severity: {const: warning}
              data: {$ref: ../events/schema/node.dropped.json}
    agent_refused:
      name: healer.v1.agent.refused
      title: agent.refused
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.agent.refused}
              severity: {const: warning}
              data: {$ref: ../events/schema/agent.refused.json}
    primary_changed:
      name: healer.v1.primary.changed
      title: primary.changed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.primary.changed}
              severity: {const: info}
              data: {$ref: ../events/schema/primary.changed.json}
    recovery_planned:
      name: healer.v1.recovery.planned
      title: recovery.planned
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.planned}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.planned.json}
    recovery_refused:
      name: healer.v1.recovery.refused
      title: recovery.refused
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.refused}
              severity: {const: critical}
              data: {$ref: ../events/schema/recovery.refused.json}
    recovery_started:
      name: healer.v1.recovery.started
      title: recovery.started
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.started}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.started.json}
    recovery_ended:
      name: healer.v1.recovery.ended
      title: recovery.ended
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.ended}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.ended.json}
    recovery_step:
      name: healer.v1.recovery.step
      title: recovery.step
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.step}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.step.json}
    recovery_verified:
      name: healer.v1.recovery.verified
      title: recovery.verified
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.verified}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.verified.json}
    recovery_incomplete:
      name: healer.v1.recovery.incomplete
      title: recovery.incomplete
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.incomplete}
              severity: {const: warning}
              data: {$ref: ../events/schema/recovery.incomplete.json}
    recovery_failed:
      name: healer.v1.recovery.failed
      title: recovery.failed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.failed}
              severity: {const: critical}
              data: {$ref: ../events/schema/recovery.failed.json}
    recovery_cancelled:
      name: healer.v1.recovery.cancelled
      title: recovery.cancelled
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.cancelled}
              severity: {const: warning}
              data: {$ref: ../events/schema/recovery.cancelled.json}
    recovery_acknowledged:
      name: healer.v1.recovery.acknowledged
      title: recovery.acknowledged
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.recovery.acknowledged}
              severity: {const: info}
              data: {$ref: ../events/schema/recovery.acknowledged.json}
    link_relayed:
      name: healer.v1.link.relayed
      title: link.relayed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.link.relayed}
              severity: {const: warning}
              data: {$ref: ../events/schema/link.relayed.json}
    link_stalled:
      name: healer.v1.link.stalled
      title: link.stalled
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.link.stalled}
              severity: {const: critical}
              data: {$ref: ../events/schema/link.stalled.json}
    link_restored:
      name: healer.v1.link.restored
      title: link.restored
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.link.restored}
              severity: {const: info}
              data: {$ref: ../events/schema/link.restored.json}
    slot_created:
      name: healer.v1.slot.created
      title: slot.created
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.slot.created}
              severity: {const: info}
              data: {$ref: ../events/schema/slot.created.json}
    slot_at_risk:
      name: healer.v1.slot.at_risk
      title: slot.at_risk
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.slot.at_risk}
              severity: {const: warning}
              data: {$ref: ../events/schema/slot.at_risk.json}
    slot_released:
      name: healer.v1.slot.released
      title: slot.released
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.slot.released}
              severity: {const: critical}
              data: {$ref: ../events/schema/slot.released.json}
    control_paused:
      name: healer.v1.control.paused
      title: control.paused
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.control.paused}
              severity: {const: warning}
              data: {$ref: ../events/schema/control.paused.json}
    control_resumed:
      name: healer.v1.control.resumed
      title: control.resumed
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.control.resumed}
              severity: {const: info}
              data: {$ref: ../events/schema/control.resumed.json}
    quorum_waived:
      name: healer.v1.quorum.waived
      title: quorum.waived
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.quorum.waived}
              severity: {const: warning}
              data: {$ref: ../events/schema/quorum.waived.json}
    quorum_required:
      name: healer.v1.quorum.required
      title: quorum.required
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.quorum.required}
              severity: {const: info}
              data: {$ref: ../events/schema/quorum.required.json}
    journal_entry:
      name: healer.v1.journal.entry
      title: journal.entry
      contentType: application/cloudevents+json
      headers: {$ref: '#/components/schemas/headers'}
      correlationId: {$ref: '#/components/correlationIds/recovery'}
      payload:
        allOf:
          - $ref: ../events/schema/event.json
          - type: object
            required: [data]
            properties:
              type: {const: healer.v1.journal.entry}
              severity: {const: info}
              data: {$ref: ../events/schema/journal.entry.json}
