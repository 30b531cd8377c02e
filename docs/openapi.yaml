openapi: 3.1.0
info:
  title: Healer's HTTP API
  version: '1'
  description: >-
    What an agent knows of an active-active PostgreSQL cluster, and the ways to steer it.
    Every agent serves it at its `api` address. Requests never query the databases.
    docs/operating/operations.md says how it is used, docs/reference/events.md what events mean.
servers:
  - url: http://{agent}
    variables:
      agent: {default: '127.0.0.1:8081', description: The `api` address of any agent.}
tags:
  - {name: probes, description: For supervisors and monitoring.}
  - {name: reading, description: 'What the agent knows. With `api.reader_token_file` or `secrets`, all below /v1 needs that token, or what allows steering.'}
  - {name: steering, description: 'What changes something. It needs the token of `api.token_file`, or over TLS a certificate that the CA of `api.tls.client_ca_file` has signed; if neither is configured, changes are refused.'}
paths:
  /livez:
    get:
      tags: [probes]
      operationId: live
      summary: The process serves; no database is contacted
      responses:
        '200': {$ref: '#/components/responses/text'}
  /readyz:
    get:
      tags: [probes]
      operationId: ready
      summary: The agent has observed the mesh and reads its own node
      parameters:
        - {name: verbose, in: query, description: List each check., allowEmptyValue: true, schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/text'}
        '503': {$ref: '#/components/responses/text'}
  /writable:
    get:
      tags: [probes]
      operationId: writable
      summary: The agent's node is up, in the mesh and caught up; also for HEAD
      parameters:
        - {name: lag, in: query, description: "How much WAL of another node it may lack: bytes, or a size such as 16MB.", schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/text'}
        '400': {$ref: '#/components/responses/text'}
        '503': {$ref: '#/components/responses/text'}
    options:
      tags: [probes]
      operationId: writableOptions
      summary: The same, as HAProxy asks by default
      parameters:
        - {name: lag, in: query, description: "How much WAL of another node it may lack: bytes, or a size such as 16MB.", schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/text'}
        '400': {$ref: '#/components/responses/text'}
        '503': {$ref: '#/components/responses/text'}
  /primary:
    get:
      tags: [probes]
      operationId: primary
      summary: It is writable, and the one node for single-writer clients; also for HEAD
      parameters:
        - {name: lag, in: query, description: "How much WAL of another node it may lack: bytes, or a size such as 16MB.", schema: {type: string}}
        - {name: watch, in: query, allowEmptyValue: true, description: "For monitors: whoever asks sends no clients.", schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/text'}
        '400': {$ref: '#/components/responses/text'}
        '503': {$ref: '#/components/responses/text'}
    options:
      tags: [probes]
      operationId: primaryOptions
      summary: The same, as HAProxy asks by default
      parameters:
        - {name: lag, in: query, description: "How much WAL of another node it may lack: bytes, or a size such as 16MB.", schema: {type: string}}
        - {name: watch, in: query, allowEmptyValue: true, description: "For monitors: whoever asks sends no clients.", schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/text'}
        '400': {$ref: '#/components/responses/text'}
        '503': {$ref: '#/components/responses/text'}
  /metrics:
    get:
      tags: [probes]
      operationId: metrics
      summary: Metrics for Prometheus, all of Healer's with the prefix healer_
      responses:
        '200': {$ref: '#/components/responses/text'}
  /openapi.yaml:
    get:
      tags: [probes]
      operationId: document
      summary: This document
      responses:
        '200':
          description: The document.
          content:
            application/yaml: {schema: {type: string}}
  /:
    get:
      tags: [reading]
      operationId: console
      summary: The console
      responses:
        '200':
          description: The page.
          content:
            text/html: {schema: {type: string}}
  /console/{file}:
    get:
      tags: [reading]
      operationId: consolePart
      summary: A part of the console, such as a module or its style
      parameters:
        - {name: file, in: path, required: true, description: Its file name., schema: {type: string}}
      responses:
        '200':
          description: The part.
          content:
            text/javascript: {schema: {type: string}}
            text/css: {schema: {type: string}}
            image/svg+xml: {schema: {type: string}}
        '404':
          description: There is no such part.
          content:
            text/plain: {schema: {type: string}}
  /v1/status:
    get:
      tags: [reading]
      operationId: status
      summary: Everything the agent knows of its cluster
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The status.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Status'}}
  /v1/events:
    get:
      tags: [reading]
      operationId: events
      summary: New and stored events
      description: >-
        Server-sent events: `event` is the kind, `data` the CloudEvent as one line of JSON
        (docs/reference/events.md), `id` its time and id with a slash between them. A comment comes at
        least every 15 s. A reader that comes back sends the last `id` as Last-Event-ID, as
        browsers do, and gets what has happened since; what happened up to a minute before
        it may come again, with the ids it had.
      parameters:
        - name: kinds
          in: query
          description: >-
            Patterns of kinds, at most 16 with commas between them, such as
            `recovery.*,node.failed`. Lines of journals (`journal.entry`) come only when
            they are asked for.
          schema: {type: string}
        - name: from
          in: query
          description: >-
            Where to begin: how long ago (`90s`, `1h`, `7d`), a time
            (`2026-01-31T15:00:00Z`), `all` that is kept, or `now`, the default.
          schema: {type: string}
        - {name: Last-Event-ID, in: header, description: The id of the last event that was received. It counts for more than `from`., schema: {type: string}}
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The stream. It ends when the agent does.
          content:
            text/event-stream: {schema: {type: string}}
        '400': {$ref: '#/components/responses/problem'}
        '503':
          description: There are too many readers (`too_many_streams`), or NATS cannot be reached (`no_events`).
          headers:
            Retry-After: {description: Seconds to wait., schema: {type: integer}}
          content:
            application/json: {schema: {$ref: '#/components/schemas/Problem'}}
  /v1/recoveries:
    get:
      tags: [reading]
      operationId: recoveries
      summary: The runs of recoveries, of all agents, without their steps
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The runs.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Runs'}}
  /v1/recoveries/{id}:
    get:
      tags: [reading]
      operationId: recovery
      summary: The runs of one recovery, in full
      parameters:
        - {name: id, in: path, required: true, description: The id of a recovery or of a run., schema: {type: string}}
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The runs.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Runs'}}
        '404':
          description: No run of that id is known.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Runs'}}
  /v1/repairs:
    get:
      tags: [reading]
      operationId: repairs
      summary: The repairs whose replaced rows this agent holds, without the rows
      parameters:
        - {name: id, in: query, description: 'One repair, instead of the latest 200.', schema: {type: string}}
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The repairs.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Repairs'}}
  /v1/plan:
    get:
      tags: [reading]
      operationId: plan
      summary: The plans as of now, and why one is not run
      parameters:
        - {name: failed, in: query, description: 'A node, to see what would be done if it were lost. It may be up.', schema: {type: string}}
      security: [{}, {reader: []}, {token: []}, {certificate: []}]
      responses:
        '401': {$ref: '#/components/responses/problem'}
        '200':
          description: The plans.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Plans'}}
        '404': {$ref: '#/components/responses/problem'}
  /v1/control:
    get:
      tags: [steering]
      operationId: access
      summary: Whether this request may steer, and the orders in force
      security: [{token: []}, {certificate: []}]
      responses:
        '200':
          description: It may.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Access'}}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/maintenance:
    post:
      tags: [steering]
      operationId: maintenance
      summary: Announce maintenance of a node, or end it
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/MaintenanceRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/switchover:
    post:
      tags: [steering]
      operationId: switchover
      summary: Hand the role of the primary to another node
      description: Only the agent that has the role takes it. The others refuse with the code agent_elsewhere.
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SwitchoverRequest'}}
      responses:
        '200':
          description: The node is the primary, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Switched'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/pause:
    post:
      tags: [steering]
      operationId: pause
      summary: Pause recoveries, of one node or of all
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/resume:
    post:
      tags: [steering]
      operationId: resume
      summary: Resume recoveries
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/waive-quorum:
    post:
      tags: [steering]
      operationId: waiveQuorum
      summary: Let commits go on without a quorum
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/require-quorum:
    post:
      tags: [steering]
      operationId: requireQuorum
      summary: Make commits wait for a quorum again
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/approve:
    post:
      tags: [steering]
      operationId: approve
      summary: Approve a plan that waits for it
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/cancel:
    post:
      tags: [steering]
      operationId: cancel
      summary: Stop a recovery, and keep it from starting again
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/ack:
    post:
      tags: [steering]
      operationId: ack
      summary: Retry a failed or cancelled recovery
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
  /v1/control/keep:
    post:
      tags: [steering]
      operationId: keep
      summary: Answer questions about duplicates by choosing whose rows stay
      description: >-
        Does what `healer link heal --keep NODE --table TABLE` does. `choice` is the id that the questions' refusals have in the
        status, `node` one of that choice's nodes. It is refused if the questions have changed since, during a pause or a
        maintenance, and in mode observe. The answer comes before the run: the questions leave the status when they are settled.
      security: [{token: []}, {certificate: []}]
      requestBody:
        required: true
        content:
          application/json: {schema: {$ref: '#/components/schemas/SteerRequest'}}
      responses:
        '200':
          description: The order is in force, or would be without the dry run.
          content:
            application/json: {schema: {$ref: '#/components/schemas/Controlled'}}
        '400': {$ref: '#/components/responses/problem'}
        '401': {$ref: '#/components/responses/problem'}
        '403': {$ref: '#/components/responses/problem'}
        '413': {$ref: '#/components/responses/problem'}
        '422': {$ref: '#/components/responses/problem'}
        '503': {$ref: '#/components/responses/problem'}
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: The content of the agents' `api.token_file`.}
    reader: {type: http, scheme: bearer, description: The content of the agents' `api.reader_token_file`.}
    certificate: {type: mutualTLS, description: One that the CA of the agents' `api.tls.client_ca_file` has signed.}
  responses:
    text:
      description: Text for people and probes.
      content:
        text/plain: {schema: {type: string}}
    problem:
      description: >-
        No, and why: 400 the request is malformed, 401 the token or the certificate is
        missing or wrong, 403 steering is off or another page asks, 404 there is no such thing, 413 the body
        is too large, 422 it is refused, 503 it cannot be answered now.
      content:
        application/json: {schema: {$ref: '#/components/schemas/Problem'}}
  # From here on made from the Go types: go test ./api -run TestOpenAPI -args -rewrite
  schemas:
    Access:
      description: Access is the body of GET /v1/control. The request needs the same authentication as one that changes something, so a client can check its credentials with it.
      properties:
        agent:
          type: string
        by:
          description: "`by` is how the request was authenticated: token or certificate."
          type: string
        cluster:
          type: string
        control:
          description: "`control` is the operators' orders that are in force."
          items:
            $ref: "#/components/schemas/Entry"
          type: array
      required:
      - cluster
      - agent
      - by
      - control
      type: object
    Alert:
      description: Alert is the causes that one message has told for the first time. It is open until they are all over.
      properties:
        causes:
          description: "`causes` are opaque."
          items:
            type: string
          type: array
        name:
          description: "`name` tells it from the others at the service. It is empty for the one that began the incident."
          type: string
        since:
          format: date-time
          type: string
        state:
          enum:
          - healthy
          - degraded
          - critical
          - unknown
      required:
      - state
      - since
      type: object
    Cause:
      description: Cause is what has stopped a link.
      properties:
        constraint:
          description: "`constraint` is the constraint that the duplicate violates."
          type: string
        detail:
          description: "`detail` describes the cause in one sentence."
          type: string
        key:
          description: "`key` is the duplicate value, as in (id)=(7)."
          type: string
        kind:
          type: string
        lsn:
          description: "`lsn` is the provider's transaction that cannot be applied."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        pid:
          description: "`pid` is the process that blocks the link: the holder of the lock, or the process that hangs."
          type: integer
        remedy:
          description: "`remedy` says what to do, with the SQL or the command."
          type: string
        table:
          description: "`table` is the table concerned, as schema.name."
          type: string
      required:
      - kind
      - detail
      type: object
    Certificate:
      description: Certificate is the state of one server's TLS certificate.
      properties:
        door:
          description: "`door` is the server that uses it: api or nats."
          type: string
        not_after:
          description: "`not_after` is when the certificate in use expires."
          format: date-time
          type: string
        problem:
          description: "`problem` is why the present files are not in use."
          type: string
      required:
      - door
      - not_after
      type: object
    Choice:
      description: Choice is the open questions about duplicates that one order answers. The refusals of these questions share it.
      properties:
        id:
          description: "`id` changes when a question is added or answered."
          type: string
        nodes:
          description: "`nodes` are those whose rows can be kept."
          items:
            type: string
          type: array
        questions:
          description: "`questions` is how many there are, with one for each stopped link."
          type: integer
        table:
          description: "`table` has the rows. It is empty if a link is stopped: the answer then applies to all tables."
          type: string
      required:
      - id
      - questions
      - nodes
      type: object
    Condition:
      description: "Condition is a row of the detector's table: docs/reference/detection.md."
      properties:
        code:
          type: string
        leads:
          type: string
        severity:
          enum:
          - info
          - warning
          - critical
        text:
          description: "`text` is what was found, `leads` what follows from it."
          type: string
      required:
      - code
      - severity
      - text
      - leads
      type: object
    ConflictCount:
      description: ConflictCount counts the conflicts with the same table, kind and action.
      properties:
        action:
          type: string
        count:
          type: integer
        kind:
          type: string
        table:
          type: string
      required:
      - table
      - kind
      - action
      - count
      type: object
    Controlled:
      description: Controlled is the answer to a request that steers the agents.
      properties:
        agent:
          description: "`agent` is the node whose agent answers: it notifies the others."
          type: string
        dry_run:
          type: boolean
        entry:
          $ref: "#/components/schemas/Entry"
          description: "`entry` is the order that is in force now, or would be without the dry run."
        said:
          description: "`said` describes the result."
          type: string
      required:
      - agent
      - entry
      type: object
    DifferingRow:
      description: DifferingRow is a row that is not the same on all nodes.
      properties:
        cause:
          description: "`cause` is the likely cause, as in the event divergence.found; empty if nothing shows one."
          type: string
        key:
          description: "`key` is the row's key, as column=value."
          type: string
        missing_on:
          description: "`missing_on` are the nodes that do not have it."
          items:
            type: string
          type: array
        since:
          format: date-time
          type: string
        table:
          type: string
        undecided:
          description: "`undecided` is why the agents do not repair it, as in that event."
          type: string
      required:
      - table
      - key
      - since
      type: object
    Entry:
      description: Entry is one order of an operator.
      properties:
        at:
          description: "`at` is when it was given. The latest about one subject wins, so an agent whose clock is behind dates a new one after the one that it has."
          format: date-time
          type: string
        by:
          description: "`by` is who gave it, `reason` why."
          type: string
        ended:
          type: boolean
        kind:
          enum:
          - maintenance
          - pause
          - approval
          - cancellation
          - acknowledgement
          - repair_approval
          - choice
          - quorum_waiver
        reason:
          type: string
        subject:
          description: "`subject` is what it is about: a node or a plan; empty for the cluster."
          type: string
        until:
          description: "`until` is when it ends by itself; zero means never."
          format: date-time
          type: string
      required:
      - kind
      - at
      type: object
    Feed:
      description: Feed is a slot of the mesh on the provider Node, for the subscription of For.
      properties:
        for:
          type: string
        name:
          type: string
        node:
          type: string
      required:
      - node
      - for
      - name
      type: object
    Finding:
      description: Finding is a prerequisite that a server does not meet.
      properties:
        blocking:
          description: "`blocking` is set if the finding prevents the node from taking part in a recovery."
          type: boolean
        code:
          description: "`code` is stable: wal_level, track_commit_timestamp, grant, ..."
          type: string
        detail:
          type: string
        remedy:
          description: "`remedy` is the SQL, setting or command that fixes it."
          type: string
      required:
      - code
      - detail
      - remedy
      - blocking
      type: object
    Flapping:
      description: Flapping is the state of a node that fails again and again.
      properties:
        failures:
          description: "`failures` is how many there were within the window."
          type: integer
        held:
          type: boolean
        hold_down:
          description: "`hold_down` is how long the node must answer without a break before it is taken back; `held` is true until it has."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
      required:
      - failures
      - hold_down
      - held
      type: object
    Flow:
      description: Flow is the state of replication from one node to another. Only links that should be replicating have one, so there is none if Healer has disabled the link because its provider was lost, an operator has disabled it, or one of its nodes is lost.
      properties:
        cause:
          $ref: "#/components/schemas/Cause"
          description: "`cause` is set while the link is stopped or relayed."
        provider:
          type: string
        since:
          description: "`since` is when a stopped link last made progress or, for a lagging link, when changes began to queue up."
          format: date-time
          type: string
        state:
          type: string
        subscriber:
          type: string
        subscription:
          type: string
        via:
          description: "`via` is the third node of a relayed link."
          type: string
      required:
      - provider
      - subscriber
      - subscription
      - state
      type: object
    Gossip:
      description: Gossip is the state of the agent's gossip. A problem with it does not stop healing, but may cut agents off from each other.
      properties:
        encrypted:
          description: "`encrypted` says whether there are keys, `keys` how many are accepted."
          type: boolean
        key_problem:
          description: "`key_problem` is why the latest change of the key file is not in use."
          type: string
        keys:
          type: integer
        missing:
          description: "`missing` are the agents that have been missing for longer than agents of a cluster take to start."
          items:
            $ref: "#/components/schemas/MissingAgent"
          type: array
        refused:
          description: "`refused` is what was refused since the agent's start, by reason."
          items:
            $ref: "#/components/schemas/GossipRefusal"
          type: array
        second_agent:
          $ref: "#/components/schemas/SecondAgent"
          description: "`second_agent` is another agent that uses this one's name, while it does."
      required:
      - encrypted
      - keys
      type: object
    GossipRefusal:
      description: GossipRefusal counts what was refused for one reason.
      properties:
        count:
          description: "`count` is the number of packets and connections, `last` when the last of them came, `from` its host and `detail` the cluster or member that it named."
          minimum: 0
          type: integer
        detail:
          type: string
        from:
          type: string
        last:
          format: date-time
          type: string
        reason:
          description: "`reason` is other_cluster, wrong_key, not_encrypted, encrypted, not_a_member, name_in_use or malformed."
          type: string
      required:
      - reason
      - count
      - last
      type: object
    HeldRepair:
      description: HeldRepair is an automatic repair of one table that waits for an operator's approval.
      properties:
        id:
          description: "`id` is what `healer repairs approve` takes."
          type: string
        node:
          description: "`node` is the lost or returned node whose plan waits; empty for continuous and scheduled repair."
          type: string
        remedy:
          description: "`remedy` has the commands that show the rows and approve the repair."
          type: string
        since:
          description: "`since` is when it began to wait."
          format: date-time
          type: string
        why:
          description: "`why` names the table and the reason."
          type: string
      required:
      - id
      - since
      - why
      - remedy
      type: object
    Hook:
      description: Hook has the results of a hook on the answering agent since its start. Each event is handled by one of the agents.
      properties:
        done:
          description: "`done` counts events, `failed` tries that failed, `given_up` events whose last try has failed. `running` counts tries in progress."
          type: integer
        failed:
          type: integer
        given_up:
          type: integer
        name:
          description: "`name` is the hook's position in the file with its pattern, such as 1:recovery.*."
          type: string
        problem:
          description: "`problem` is why the latest try failed; empty when it did not."
          type: string
        running:
          type: integer
        told:
          $ref: "#/components/schemas/Told"
          description: "`told` is the last message that any agent has sent to the hook's service."
      required:
      - name
      - done
      - failed
      - given_up
      - running
      type: object
    Identity:
      description: "Identity identifies a server instance: one start of one server, on one timeline."
      properties:
        started_at:
          description: "`started_at` is pg_postmaster_start_time() in microseconds since 1970, compared for equality only."
          type: integer
        system_id:
          description: "`system_id` is pg_control_system().system_identifier."
          pattern: ^[0-9]+$
          type: string
        timeline:
          description: "`timeline` is the one that the server writes on."
          minimum: 0
          type: integer
      required:
      - system_id
      - timeline
      - started_at
      type: object
    LeftOut:
      properties:
        node:
          type: string
        reason:
          type: string
        remedy:
          type: string
        why:
          type: string
      required:
      - node
      - reason
      - why
      - remedy
      type: object
    LeftTable:
      description: LeftTable is a table that is not compared.
      properties:
        table:
          type: string
        why:
          type: string
      required:
      - table
      - why
      type: object
    LogEnd:
      description: LogEnd is the last known end of a node's flushed WAL (pg_current_wal_flush_lsn).
      properties:
        at:
          description: "`at` is when the position was read, by the clock of the agent that holds this value."
          format: date-time
          type: string
        flushed:
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        identity:
          $ref: "#/components/schemas/Identity"
          description: "`identity` identifies the server that wrote this WAL."
      required:
      - identity
      - flushed
      - at
      type: object
    MaintenanceRequest:
      description: MaintenanceRequest is the body of POST /v1/control/maintenance.
      properties:
        by:
          type: string
        dry_run:
          description: "`dry_run` checks the request and changes nothing."
          type: boolean
        end:
          type: boolean
        for:
          description: "`for` is how long the maintenance lasts from now; `end` ends an earlier one."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        node:
          type: string
        reason:
          type: string
      required:
      - node
      type: object
    MissingAgent:
      description: MissingAgent is an agent from which this one receives nothing.
      properties:
        addr:
          type: string
        name:
          description: "`name` is its node or witness, `addr` its configured address, `since` when it began to be missing, `problem` why the last attempt to reach it failed."
          type: string
        problem:
          type: string
        since:
          format: date-time
          type: string
      required:
      - name
      - addr
      - since
      type: object
    NATS:
      description: NATS is the agent's connection to its event bus. Healing does not depend on it.
      properties:
        connected:
          type: boolean
        outbox_depth:
          description: "`outbox_depth` is the number of events kept locally that the stream has not acknowledged."
          type: integer
        problem:
          description: "`problem` is what is wrong; empty when nothing is."
          type: string
        refused:
          additionalProperties:
            minimum: 0
            type: integer
          description: "`refused` counts what the agent's own NATS server has refused since its start, by reason: login, permission, tls or too_large."
          type: object
        stream_ready:
          description: "`stream_ready` says whether the cluster's stream accepts messages."
          type: boolean
      required:
      - connected
      - stream_ready
      - outbox_depth
      type: object
    Node:
      description: Node is one node of the mesh.
      properties:
        acknowledged_kept:
          description: "`acknowledged_kept` is set if the node used quorum commit and enough of the quorum's members are fenced off from it. Every commit that was acknowledged to a client is then on a survivor, unless that client had set synchronous_commit to local or off."
          type: boolean
        agent_alive:
          description: "`agent_alive` says whether gossip has the node's agent as a live member."
          type: boolean
        agent_version:
          description: "`agent_version` is the build version of the node's agent, as last received; empty when it does not send one."
          type: string
        conditions:
          description: "`conditions` are what the detector has found at the node and reports to operators."
          items:
            $ref: "#/components/schemas/Condition"
          type: array
        findings:
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        flapping:
          $ref: "#/components/schemas/Flapping"
          description: "`flapping` is set while the node fails again and again."
        joining:
          description: "`joining` is true from the beginning of the node's readmission or rebuild until that is complete."
          type: boolean
        life:
          description: "`life` is one of the `life` constants, `reason` why, `since` when."
          type: string
        log_end:
          $ref: "#/components/schemas/LogEnd"
          description: "`log_end` is how far the node is known to have written its log; nil when it is not."
        name:
          type: string
        problem:
          type: string
        reachable:
          description: "`reachable` says whether this agent's last reading of the node succeeded; `problem` says why not."
          type: boolean
        ready:
          description: "`ready` is false while a blocking finding keeps the node out of recoveries."
          type: boolean
        reason:
          type: string
        since:
          format: date-time
          type: string
        subscriptions:
          description: "`subscriptions` are the node's subscriptions to its peers."
          items:
            $ref: "#/components/schemas/Subscription"
          type: array
        uncompared:
          description: "`uncompared` are the nodes whose gaps were carried while this one was down: a comparison of their rows is pending."
          items:
            type: string
          type: array
        unsent_as_of:
          description: "`unsent_as_of` is when the end of the lost node's WAL was last read."
          format: date-time
          type: string
        unsent_bytes:
          description: "`unsent_bytes` is the amount of the lost node's WAL that no survivor is known to have received. It is an upper bound, because not all WAL is replicated."
          type: integer
        unsent_unknown:
          description: "`unsent_unknown` is why `unsent_bytes` is not known."
          type: string
        unwatched:
          description: "`unwatched` is true when the node's server lives but its agent is gone."
          type: boolean
        version:
          description: "`version` is server_version_num, such as 180004; 0 when never read."
          type: integer
      required:
      - name
      - life
      - since
      - agent_alive
      - reachable
      - ready
      - version
      - subscriptions
      type: object
    Plan:
      description: Plan is what a recovery, or taking a node back, would do now. Until the survivors are fenced off it is an estimate, because they may still receive transactions.
      properties:
        acknowledged_kept:
          description: "`acknowledged_kept` is set if the node used quorum commit and enough of the quorum's members are fenced off from it. Every commit that was acknowledged to a client is then on a survivor, unless that client had set synchronous_commit to local or off."
          type: boolean
        fenced:
          description: "`fenced` is true when every survivor is fenced off from `node`, so that `source`, `watermark` and `lanes` are final."
          type: boolean
        id:
          description: "`id` is the recovery's id."
          type: string
        kind:
          description: "`kind` is recovery, rejoin, readmit, link or schema."
          type: string
        lanes:
          items:
            $ref: "#/components/schemas/PlanLane"
          type: array
        left_out:
          description: "`left_out` are the nodes that are not lost and that a recovery does not heal and compare."
          items:
            $ref: "#/components/schemas/LeftOut"
          type: array
        node:
          description: "`node` is the lost or returned node."
          type: string
        refusal:
          $ref: "#/components/schemas/Refusal"
          description: "`refusal` is why the plan is not run; nil when it can be."
        shape:
          description: "`shape` names what the plan does: it is what an operator approves."
          type: string
        source:
          description: "`source` is the survivor the gap is carried from; empty when no survivor lacks anything."
          type: string
        steps:
          items:
            $ref: "#/components/schemas/PlanStep"
          type: array
        survivors:
          description: "`survivors` are the nodes that take part."
          items:
            type: string
          type: array
        unsent_as_of:
          description: "`unsent_as_of` is when the end of the lost node's WAL was last read."
          format: date-time
          type: string
        unsent_bytes:
          description: "`unsent_bytes` is the amount of the lost node's WAL that no survivor is known to have received. It is an upper bound, because not all WAL is replicated."
          type: integer
        unsent_unknown:
          description: "`unsent_unknown` is why `unsent_bytes` is not known."
          type: string
        watermark:
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
      required:
      - id
      - kind
      - node
      - shape
      - survivors
      - fenced
      - watermark
      - lanes
      - steps
      type: object
    PlanLane:
      description: PlanLane is the healing of one laggard.
      properties:
        from:
          description: "`from` and `to` bound the gap, in the lost node's log: `from` is what `target` has."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        rows:
          description: "`rows` is true when rows are carried instead of transactions."
          type: boolean
        source:
          type: string
        target:
          type: string
        to:
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
      required:
      - target
      - source
      - from
      - to
      - rows
      type: object
    PlanStep:
      description: PlanStep is one action of a plan.
      properties:
        after:
          description: "`after` lists the steps that must be done before this one."
          items:
            type: string
          type: array
        before:
          description: "`before` and `then` describe the state before and after it."
          type: string
        id:
          type: string
        kind:
          description: "`kind` is what is done, `node` the server on which, `target` the laggard if any."
          type: string
        node:
          type: string
        target:
          type: string
        then:
          type: string
      required:
      - id
      - kind
      - before
      - then
      type: object
    Plans:
      description: Plans is the body of GET /v1/plan.
      properties:
        agent:
          description: "`agent` is the node whose agent answers, `at` when it last observed the mesh; zero when it never did."
          type: string
        at:
          format: date-time
          type: string
        cluster:
          type: string
        plans:
          description: "`plans` has one for each node that is lost or has returned, or the one that was requested."
          items:
            $ref: "#/components/schemas/Plan"
          type: array
      required:
      - cluster
      - agent
      - at
      - plans
      type: object
    Primary:
      description: Primary is the role of the node that clients use for tables that need a single writer.
      properties:
        candidates:
          description: "`candidates` are the nodes that could have the role now, the preferred ones first."
          items:
            type: string
          type: array
        node:
          description: "`node` is the primary; empty while there is none."
          type: string
        not_writable:
          description: "`not_writable` is why this agent answers /writable with 503; empty if it answers 200."
          type: string
        remedy:
          type: string
        takeover:
          description: "`takeover` estimates how long the other nodes would need to apply the commits that they have confirmed, if the primary were lost now; 0 if they are less than five seconds behind."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        term:
          description: "`term` grows whenever the role moves."
          minimum: 0
          type: integer
        vacant:
          description: "`vacant` is for how long clients that follow the role have had no primary; 0 if there is one, or nobody follows it."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        why:
          description: "`why` says why there is no primary, `remedy` what an operator can do."
          type: string
      required:
      - term
      type: object
    Problem:
      description: Problem is the body of an answer that refuses a request.
      properties:
        code:
          description: "`code` is stable, `error` for a person, and `hint` says what to do."
          type: string
        error:
          type: string
        hint:
          type: string
      required:
      - code
      - error
      type: object
    Progress:
      description: Progress is how far a node has applied the transactions of an origin.
      properties:
        confirmed:
          description: "`confirmed` stands in for an `lsn` of 0/0: up to there the origin's log has nothing that the node lacks."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        lag:
          description: "`lag` is how long before the agent's last reading of the origin its log went beyond what the node has of it; 0 when it has not, absent while it is not known."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        lsn:
          description: "`lsn` is the node's progress, in the origin's log; 0/0 while it is not known or nothing of the origin was applied."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        missing_bytes:
          description: "`missing_bytes` is how many bytes of the origin's log lie between `lsn` and the most advanced peer: 0 when no peer has more."
          minimum: 0
          type: integer
        node:
          type: string
        origin:
          type: string
      required:
      - origin
      - node
      - lsn
      - missing_bytes
      type: object
    Recovery:
      description: Recovery is one run of the recovery protocol, or of taking a node back.
      properties:
        acknowledged_kept:
          description: "`acknowledged_kept` is set if the node used quorum commit and enough of the quorum's members are fenced off from it. Every commit that was acknowledged to a client is then on a survivor, unless that client had set synchronous_commit to local or off."
          type: boolean
        applied:
          type: integer
        conflict_counts:
          items:
            $ref: "#/components/schemas/ConflictCount"
          type: array
        conflicts:
          description: "`conflicts` is how many writes of the lost node conflicted with another node's, when they were applied or in the comparison; `conflict_counts` has them by table, kind and action."
          type: integer
        duration:
          description: "`duration` is how long it took, or has taken so far."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        error:
          description: "`error` says why it failed, or which nodes were left out and why, and `hint` what to do."
          type: string
        hint:
          type: string
        id:
          type: string
        kind:
          description: "`kind` is recovery, rejoin, readmit, rebuild, add, drop or link."
          type: string
        node:
          description: "`node` is the lost or returned node."
          type: string
        repaired:
          type: integer
        source:
          description: "`source` is the survivor the gap is carried from; empty when none is."
          type: string
        started:
          format: date-time
          type: string
        state:
          description: "`state` is one of the Recovery constants."
          type: string
        step:
          description: "`step` is the running step, such as \"subscribe n1->n3\"; empty when the recovery has ended."
          type: string
        transactions:
          description: "`transactions` is how many the laggards lacked and have now. `applied` of them were applied by the run that has finished, the others by earlier runs. `repaired` are rows that replay alone would have left different."
          type: integer
        unsent_as_of:
          description: "`unsent_as_of` is when the end of the lost node's WAL was last read."
          format: date-time
          type: string
        unsent_bytes:
          description: "`unsent_bytes` is the amount of the lost node's WAL that no survivor is known to have received. It is an upper bound, because not all WAL is replicated."
          type: integer
        unsent_unknown:
          description: "`unsent_unknown` is why `unsent_bytes` is not known."
          type: string
      required:
      - id
      - kind
      - node
      - state
      - started
      - duration
      - transactions
      - applied
      - repaired
      - conflicts
      type: object
    Refusal:
      description: Refusal is why a lost or returned node is not healed now.
      properties:
        by:
          description: "`by` is the agent that reported the refusal; empty when the answering agent comes to the same result itself."
          type: string
        choice:
          $ref: "#/components/schemas/Choice"
          description: "`choice` is set for a question about duplicates that POST /v1/control/keep can answer."
        node:
          type: string
        plan:
          type: string
        reason:
          description: "`reason` is a stable code, `node` the node that prevents the plan, if any."
          type: string
        recovery:
          description: "`recovery` is the plan's id. `plan` is the shape of the plan that waits for an approval; empty when none does."
          type: string
        remedy:
          type: string
        subject:
          description: "`subject` is the lost or returned node."
          type: string
        wait:
          description: "`wait` is true when the obstacle may pass by itself."
          type: boolean
        why:
          type: string
      required:
      - subject
      - reason
      - why
      - remedy
      - wait
      type: object
    Repair:
      description: Repair says where Healer has saved the row versions that one operation overwrote, deleted or discarded. It contains no keys or values.
      properties:
        agent:
          description: "`agent` is the node whose agent did it; empty for an operator's command."
          type: string
        at:
          description: "`at` is when the first version was saved."
          format: date-time
          type: string
        cluster:
          description: "`cluster` is the cluster that the rows belong to."
          type: string
        directory:
          description: "`directory` is where they are on that host."
          type: string
        host:
          description: "`host` is the host on which the versions are saved."
          type: string
        id:
          description: "`id` is what `healer repairs show` and `healer repairs undo` take."
          type: string
        node:
          description: "`node` is the lost or returned node that the operation was for, if any."
          type: string
        recovery:
          description: "`recovery` is the id of the plan, if there was one."
          type: string
        versions:
          description: "`versions` is how many were saved so far."
          type: integer
        work:
          description: "`work` is recovery, rejoin, readmit, link, unblock, drift, verify or undo."
          type: string
      required:
      - id
      - cluster
      - at
      - work
      - host
      - directory
      - versions
      type: object
    Repairs:
      description: Repairs is the body of GET /v1/repairs. The rows themselves are served by no route.
      properties:
        agent:
          description: "`agent` is the node whose agent answers."
          type: string
        cluster:
          type: string
        data_dir:
          description: "`data_dir` is that agent's data directory on its host."
          type: string
        held:
          description: "`held` are the repairs of all agents that wait for approval."
          items:
            $ref: "#/components/schemas/HeldRepair"
          type: array
        problem:
          description: "`problem` says what cannot be read; empty when all can."
          type: string
        repairs:
          description: "`repairs` are those whose rows this agent holds, newest first."
          items:
            $ref: "#/components/schemas/Repair"
          type: array
      required:
      - cluster
      - agent
      - data_dir
      - repairs
      type: object
    RoundTrip:
      description: RoundTrip is how long a node's server usually takes to answer the probes of an agent.
      properties:
        agent:
          description: "`agent` is the node or witness whose agent probes."
          type: string
        node:
          type: string
        silent_after:
          description: "`silent_after` is how long the agent must be without an answer before it votes that the node has failed: detection.silent_after if the file sets it, else what fits the round trip."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        time:
          description: "`time` is the median of the latest probes, `variation` the median of their distances from it."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        variation:
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
      required:
      - agent
      - node
      - time
      - variation
      - silent_after
      type: object
    RowConflict:
      description: RowConflict is an incoming write that conflicted with another write on a node.
      properties:
        action:
          description: "`action` is what was done."
          type: string
        constraint:
          description: "`constraint` is the constraint that the write would have violated."
          type: string
        key:
          additionalProperties:
            type: string
          description: "`key` identifies the row."
          type: object
        kind:
          type: string
        local:
          $ref: "#/components/schemas/RowWrite"
          description: "`local` is the write that the node already had."
        lsn:
          description: "`lsn` identifies the lost node's transaction."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        node:
          description: "`node` is where the conflict occurred."
          type: string
        other_key:
          additionalProperties:
            type: string
          description: "`other_key` identifies a second row that blocked the write, for example because it has the same unique value."
          type: object
        remote:
          $ref: "#/components/schemas/RowWrite"
          description: "`remote` is the lost node's write. In a comparison of rows, it is the write that won."
        table:
          type: string
      required:
      - kind
      - table
      - key
      - node
      - remote
      - action
      type: object
    RowWrite:
      description: RowWrite says which node wrote a version of a row, and when.
      properties:
        at:
          description: "`at` is the commit timestamp, if the server still has it."
          format: date-time
          type: string
        node:
          description: "`node` is the node that first committed the write, if it is known and belongs to the mesh."
          type: string
      required: []
      type: object
    Run:
      description: Run is one run of a recovery, or of taking a node back, by any agent. It is an element of the body of GET /v1/recoveries, there without Steps and Listed, and of GET /v1/recoveries/{id}, where id is that of a recovery or of a run.
      properties:
        acknowledged_kept:
          description: "`acknowledged_kept` is set if the node used quorum commit and enough of the quorum's members are fenced off from it. Every commit that was acknowledged to a client is then on a survivor, unless that client had set synchronous_commit to local or off."
          type: boolean
        agent:
          type: string
        applied:
          type: integer
        conflict_counts:
          items:
            $ref: "#/components/schemas/ConflictCount"
          type: array
        conflicts:
          description: "`conflicts` is how many writes of the lost node conflicted with another node's, when they were applied or in the comparison; `conflict_counts` has them by table, kind and action."
          type: integer
        duration:
          description: "`duration` is how long it took, or has taken so far."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        error:
          description: "`error` says why it failed, or which nodes were left out and why, and `hint` what to do."
          type: string
        hint:
          type: string
        id:
          type: string
        incarnation:
          description: "`incarnation` is the node's when it was lost."
          type: string
        kind:
          description: "`kind` is recovery, rejoin, readmit, rebuild, add, drop or link."
          type: string
        listed_conflicts:
          description: "`listed_conflicts` are the first 1,000 conflicts in the order in which they were met."
          items:
            $ref: "#/components/schemas/RowConflict"
          type: array
        node:
          description: "`node` is the lost or returned node."
          type: string
        repaired:
          type: integer
        run:
          description: "`run` names the run, `agent` is the node whose agent it is."
          type: string
        source:
          description: "`source` is the survivor the gap is carried from; empty when none is."
          type: string
        started:
          format: date-time
          type: string
        state:
          description: "`state` is one of the Recovery constants."
          type: string
        step:
          description: "`step` is the running step, such as \"subscribe n1->n3\"; empty when the recovery has ended."
          type: string
        steps:
          items:
            $ref: "#/components/schemas/RunStep"
          type: array
        survivors:
          items:
            type: string
          type: array
        transactions:
          description: "`transactions` is how many the laggards lacked and have now. `applied` of them were applied by the run that has finished, the others by earlier runs. `repaired` are rows that replay alone would have left different."
          type: integer
        unsent_as_of:
          description: "`unsent_as_of` is when the end of the lost node's WAL was last read."
          format: date-time
          type: string
        unsent_bytes:
          description: "`unsent_bytes` is the amount of the lost node's WAL that no survivor is known to have received. It is an upper bound, because not all WAL is replicated."
          type: integer
        unsent_unknown:
          description: "`unsent_unknown` is why `unsent_bytes` is not known."
          type: string
        watermark:
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
      required:
      - id
      - kind
      - node
      - state
      - started
      - duration
      - transactions
      - applied
      - repaired
      - conflicts
      - run
      - agent
      - incarnation
      - watermark
      type: object
    RunStep:
      description: RunStep is one step of a run.
      properties:
        attempts:
          type: integer
        duration:
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        error:
          type: string
        evidence:
          type: string
        figures:
          additionalProperties:
            type: integer
          type: object
        hint:
          type: string
        kind:
          description: "`kind` is what was done, `node` the server on which, `target` the laggard if any."
          type: string
        node:
          type: string
        started:
          format: date-time
          type: string
        state:
          type: string
        target:
          type: string
        tries:
          description: "`tries` are the attempts that failed and were repeated."
          items:
            $ref: "#/components/schemas/RunTry"
          type: array
      required:
      - kind
      - state
      - attempts
      - started
      - duration
      type: object
    RunTry:
      description: RunTry is an attempt that failed.
      properties:
        at:
          format: date-time
          type: string
        error:
          type: string
      required:
      - at
      - error
      type: object
    Runs:
      description: Runs is the body of GET /v1/recoveries and GET /v1/recoveries/{id}.
      properties:
        agent:
          description: "`agent` is the node whose agent answers."
          type: string
        cluster:
          type: string
        problem:
          description: "`problem` says what of the journal cannot be read; empty when all can."
          type: string
        runs:
          description: "`runs` are oldest first."
          items:
            $ref: "#/components/schemas/Run"
          type: array
      required:
      - cluster
      - agent
      - runs
      type: object
    SecondAgent:
      description: SecondAgent is an agent that was refused because its name is in use.
      properties:
        addr:
          description: "`addr` is where it gossips, `since` when it started by its own clock, `seen` when it was last reported."
          type: string
        seen:
          format: date-time
          type: string
        since:
          format: date-time
          type: string
      required:
      - addr
      - since
      - seen
      type: object
    Slot:
      description: Slot is a slot on a node that Healer keeps or the mesh uses.
      properties:
        at_risk:
          description: "`at_risk` is true from the configured limit of retained WAL on."
          type: boolean
        confirmed:
          description: "`confirmed` is the slot's position in `node`'s log."
          pattern: ^[0-9A-F]{1,8}/[0-9A-F]{1,8}$
          type: string
        for:
          type: string
        kind:
          enum:
          - mesh
          - recovery
          - seed
          - clone
          - history
          - foreign
        lag_bytes:
          description: "`lag_bytes` is how far `confirmed` is behind the end of `node`'s log: for a slot of the mesh, what `for` has not confirmed yet."
          minimum: 0
          type: integer
        name:
          type: string
        node:
          description: "`node` has the slot, `for` is the peer it is kept for."
          type: string
        retained_bytes:
          description: "`retained_bytes` is the WAL the slot holds back."
          type: integer
        wal_status:
          description: "`wal_status` is reserved, extended, unreserved or lost."
          type: string
      required:
      - node
      - for
      - name
      - kind
      - confirmed
      - retained_bytes
      - lag_bytes
      - wal_status
      - at_risk
      type: object
    Status:
      description: Status is the state of the cluster as one agent sees it. It is the body of GET /v1/status.
      properties:
        advice:
          description: "`advice` is why plans are shown and not run although `mode` is auto; empty when they are run."
          type: string
        agent:
          description: "`agent` is the name of the node whose agent answers."
          type: string
        agent_findings:
          description: "`agent_findings` are what only this agent knows, such as a disk that it cannot write, or that its server refuses writes."
          items:
            $ref: "#/components/schemas/Finding"
          type: array
        at:
          description: "`at` is when the mesh was last observed, by the agent's clock; zero when it never was."
          format: date-time
          type: string
        certificates:
          description: "`certificates` are those of this agent's own servers."
          items:
            $ref: "#/components/schemas/Certificate"
          type: array
        cluster:
          type: string
        control:
          description: "`control` is the operators' orders that are in force."
          items:
            $ref: "#/components/schemas/Entry"
          type: array
        current:
          $ref: "#/components/schemas/Recovery"
          description: "`current` is the running recovery, whichever agent runs it; nil when there is none."
        feeds:
          description: "`feeds` are the slots that the nodes' subscriptions read from, also those for a node that is lost."
          items:
            $ref: "#/components/schemas/Feed"
          type: array
        gossip:
          $ref: "#/components/schemas/Gossip"
        held_repairs:
          description: "`held_repairs` wait for approval, whichever agent has held them."
          items:
            $ref: "#/components/schemas/HeldRepair"
          type: array
        hooks:
          description: "`hooks` are the results of the hooks that this agent has run."
          items:
            $ref: "#/components/schemas/Hook"
          type: array
        last:
          $ref: "#/components/schemas/Recovery"
          description: "`last` is the latest recovery that has ended; nil when none has."
        links:
          description: "`links` say of each direction between two nodes whether changes flow. Left out are links that are fenced or disabled by hand, and those of nodes that are lost, under maintenance or not readable by this agent."
          items:
            $ref: "#/components/schemas/Flow"
          type: array
        mode:
          description: "`mode` is observe, advise or auto."
          type: string
        nats:
          $ref: "#/components/schemas/NATS"
        nodes:
          description: "`nodes` has one entry for each configured node, sorted by name."
          items:
            $ref: "#/components/schemas/Node"
          type: array
        paused:
          description: "`paused` is true when an operator has stopped automatic action."
          type: boolean
        primary:
          $ref: "#/components/schemas/Primary"
          description: "`primary` is the role of the node for single-writer clients; nil from agents that do not know of it."
        progress:
          description: "`progress` has one entry for each ordered pair of nodes."
          items:
            $ref: "#/components/schemas/Progress"
          type: array
        providers:
          additionalProperties:
            type: string
          description: "`providers` has the node that each subscription was seen to read from, which a disabled one cannot show. The keys are opaque."
          type: object
        reasons:
          items:
            type: string
          type: array
        refusals:
          description: "`refusals` are why lost or returned nodes are not healed now, at most one for each, whichever agent acts."
          items:
            $ref: "#/components/schemas/Refusal"
          type: array
        round_trips:
          description: "`round_trips` are those from each agent that this one hears to each server that has answered it, sorted by agent and node."
          items:
            $ref: "#/components/schemas/RoundTrip"
          type: array
        slots:
          description: "`slots` are the logical slots on all nodes that Healer keeps or the mesh uses."
          items:
            $ref: "#/components/schemas/Slot"
          type: array
        state:
          description: "`state` and `reasons` are the verdict of Assess; the server fills them in."
          enum:
          - healthy
          - degraded
          - critical
          - unknown
        steer_by:
          description: "`steer_by` lists how a request that changes something can be authenticated: token, certificate. If it is empty, none is allowed. The server fills it in."
          items:
            type: string
          type: array
        verification:
          $ref: "#/components/schemas/Verification"
          description: "`verification` is the comparison of rows while nothing is lost; nil when it is off."
        version:
          description: "`version` is the agent's build version."
          type: string
        wal_unlimited:
          description: "`wal_unlimited` is why the agent cannot see the disk of its server's WAL, if nothing else limits what that keeps for a lost node."
          type: string
        witnesses:
          description: "`witnesses` are the members without a server, sorted by name."
          items:
            $ref: "#/components/schemas/Witness"
          type: array
      required:
      - cluster
      - agent
      - mode
      - version
      - at
      - state
      - reasons
      - paused
      - steer_by
      - nodes
      - progress
      - slots
      - feeds
      - refusals
      - nats
      - gossip
      type: object
    SteerRequest:
      description: SteerRequest is the body of POST /v1/control/{verb}.
      properties:
        by:
          type: string
        choice:
          description: "`choice` is the id of the choice that keep makes, as a refusal of the status has it."
          type: string
        dry_run:
          description: "`dry_run` checks the request and changes nothing."
          type: boolean
        for:
          description: "`for` bounds a pause or a waiver; 0 is until an operator ends it."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        node:
          description: "`node` is the one whose recoveries are meant. Empty means all nodes for pause and resume, and the recovery's node for ack. `for` keep it is the node whose rows stay."
          type: string
        plan:
          description: "`plan` is the shape of the plan that is approved, as recovery.planned and the status have it; empty approves the plan as it is now."
          type: string
        reason:
          type: string
        recovery:
          description: "`recovery` is the id of the recovery to approve, cancel or acknowledge."
          type: string
        repair:
          description: "`repair` is the id of a held repair to approve, instead of a recovery."
          type: string
      required: []
      type: object
    Subscription:
      description: Subscription is one node's replication from a peer.
      properties:
        enabled:
          type: boolean
        fenced:
          description: "`fenced` is true when Healer disabled the subscription and marked it."
          type: boolean
        name:
          type: string
        provider:
          type: string
        relayed_via:
          description: "`relayed_via` is the node from whose log Healer carries the provider's changes meanwhile, if any."
          type: string
        taken_over:
          description: "`taken_over` is what had stopped the link, while Healer has disabled the subscription to heal it."
          type: string
        worker:
          enum:
          - none
          - idle
          - busy
      required:
      - name
      - provider
      - enabled
      - worker
      - fenced
      type: object
    Switched:
      description: Switched is the answer to a switchover.
      properties:
        dry_run:
          type: boolean
        from:
          description: "`from` was the primary, `to` is now, or would be without the dry run. `from` is empty if there was none."
          type: string
        may_lose:
          description: "`may_lose` says which transactions a forced node goes on without; empty if none are known."
          type: string
        paused:
          description: "`paused` is how long there was no primary."
          pattern: "^-?([0-9]+(\\.[0-9]+)?(ns|us|µs|ms|s|m|h))+$"
          type: string
        to:
          type: string
      required:
      - to
      - paused
      type: object
    SwitchoverRequest:
      description: SwitchoverRequest is the body of POST /v1/control/switchover.
      properties:
        by:
          type: string
        dry_run:
          description: "`dry_run` checks the request and changes nothing."
          type: boolean
        force:
          description: "`force` waits for no transaction that the node lacks. The node's own agent must be told first."
          type: boolean
        node:
          description: "`node` is to be the primary; empty for the first candidate."
          type: string
        reason:
          type: string
      required: []
      type: object
    TableConflicts:
      description: TableConflicts counts how often a node has applied an older write of another node over one of its own, in one table. The two were made at the same time, and one of them is lost.
      properties:
        last_hour:
          type: integer
        node:
          type: string
        table:
          type: string
        total:
          description: "`total` counts from the start of the node's agent."
          type: integer
      required:
      - table
      - node
      - total
      - last_hour
      type: object
    Told:
      description: Told is what a service knows of the cluster.
      properties:
        alerts:
          description: "`alerts` are the open parts of the incident, oldest first."
          items:
            $ref: "#/components/schemas/Alert"
          type: array
        at:
          format: date-time
          type: string
        since:
          description: "`since` is when the incident began, `at` when the message was sent."
          format: date-time
          type: string
        state:
          description: "`state` is that of the open incident, or healthy if there is none."
          enum:
          - healthy
          - degraded
          - critical
          - unknown
      required:
      - state
      - at
      type: object
    Verification:
      description: Verification is the continuous comparison of rows.
      properties:
        behind:
          description: "`behind` is why the comparison is over a minute behind; empty when it keeps up."
          type: string
        compared:
          type: integer
        conflicts:
          description: "`conflicts` are those of the node; healer status adds those of the others."
          items:
            $ref: "#/components/schemas/TableConflicts"
          type: array
        differing:
          description: "`differing` is how many rows are not the same on all nodes, as all agents have found, `tables` the same by table. `rows` are 20 of them at most. `more` is true if further rows differ."
          type: integer
        failing:
          description: "`failing` is why a whole table could not be compared at the last two attempts."
          type: string
        left:
          items:
            $ref: "#/components/schemas/LeftTable"
          type: array
        more:
          type: boolean
        node:
          description: "`node` is the node whose writes this agent compares, `until` the time up to which it has; zero when it has compared nothing yet."
          type: string
        obstacle:
          description: "`obstacle` is why nothing is compared now; empty when nothing is in the way."
          type: string
        owed:
          description: "`owed` are the tables that this agent has still to compare whole, because it is not known which of their rows were written. `left` are the written tables whose rows are not compared."
          items:
            $ref: "#/components/schemas/LeftTable"
          type: array
        pending:
          description: "`pending` is how many rows wait to be compared, `compared` how many were since the agent's start."
          type: integer
        rows:
          items:
            $ref: "#/components/schemas/DifferingRow"
          type: array
        tables:
          additionalProperties:
            type: integer
          type: object
        until:
          format: date-time
          type: string
        whole:
          description: "`whole` is, on the agent that compares whole tables, when the table was compared whose comparison is the longest ago."
          format: date-time
          type: string
      required:
      - node
      - until
      - pending
      - compared
      - differing
      - tables
      - rows
      - owed
      - left
      type: object
    Witness:
      description: Witness is a member without a server.
      properties:
        agent_alive:
          type: boolean
        agent_version:
          description: "`agent_version` is as a node's."
          type: string
        name:
          type: string
      required:
      - name
      - agent_alive
      type: object
