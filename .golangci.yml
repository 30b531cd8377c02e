version: "2"

run:
  timeout: 30m
  modules-download-mode: readonly
  build-tags: [console] # the tests in a browser are read as well

formatters:
  enable: [gofumpt]
  settings:
    gofumpt:
      module-path: healer

linters:
  default: none
  enable:
    - bodyclose
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - exhaustruct
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - gosec
    - govet
    - ineffassign
    - intrange
    - makezero
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - rowserrcheck
    - sloglint
    - staticcheck
    - testifylint
    - unconvert
    - unparam
    - unused
    - usestdlibvars
    - wastedassign
  settings:
    errcheck:
      check-type-assertions: true
      exclude-functions:
        # A builder and a buffer never fail; nobody is left to tell when
        # standard error does.
        - (*strings.Builder).WriteString
        - (*strings.Builder).WriteByte
        - (*strings.Builder).WriteRune
        - (*bytes.Buffer).Write
        - (*bytes.Buffer).WriteString
        - fmt.Fprintf
        - fmt.Fprintln
        - fmt.Fprint
    exhaustruct:
      # Rows are written through these. Have a repairs.Repair make them: a literal would bypass the gate.
      include: ['^healer/rescue(/internal/(rows|apply))?\.(Peer|Target)$', '^healer/compare\.Node$']
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^time\.Sleep$
          msg: await a condition, or select on a timer and the context
        - pattern: ^(fmt\.Print(|f|ln)|print|println)$
          msg: write to a writer that was handed in
        - pattern: ^slog\.(Debug|Info|Warn|Error|Log|Default)(Context)?$
          msg: use the logger that was handed in
        - pattern: ^os\.Exit$
          msg: return the exit code; only main ends the process
        - pattern: ^time\.(Now|Since|Until|After|AfterFunc|Tick|NewTimer|NewTicker)$
          msg: a decision reads no clock
    gosec:
      excludes:
        - G104 # errors are errcheck's
        # Operators name the files and the programs: there is no other user
        # from whom they would have to be protected.
        - G204
        - G304
        - G702
        - G703
    govet:
      enable-all: true
      disable:
        - fieldalignment # structs are ordered for the reader
        - shadow # err in an inner scope is idiom
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - {name: blank-imports}
        - {name: context-as-argument}
        - {name: context-keys-type}
        - {name: dot-imports}
        - {name: error-naming}
        - {name: error-return}
        - {name: error-strings}
        - {name: errorf}
        - {name: exported, arguments: [disableStutteringCheck]}
        - {name: increment-decrement}
        - {name: indent-error-flow}
        - {name: package-comments}
        - {name: range}
        - {name: receiver-naming}
        - {name: redefines-builtin-id}
        - {name: superfluous-else}
        - {name: time-naming}
        - {name: unexported-return}
        - {name: unreachable-code}
        - {name: unused-parameter}
        - {name: var-declaration}
        - {name: var-naming}
    staticcheck:
      # The QF checks are an editor's offers, a matter of taste.
      checks: [all, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -QF*]
    sloglint:
      no-global: all
      no-mixed-args: true
      key-naming-case: snake
    depguard:
      # Packages low to high, no circles. docs/architecture.md has the picture.
      rules:
        topology:
          list-mode: strict
          files: ["${config-path}/topology/*.go", "!$test"]
          allow: [$gostd]
        events:
          list-mode: strict
          files: ["${config-path}/events/*.go", "!$test"]
          allow: [$gostd, healer/topology]
        planner:
          list-mode: strict
          files: ["${config-path}/planner/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events]
          deny: # time as a value is allowed: forbidigo keeps the clock out
            - {pkg: context, desc: a decision has nobody to wait for}
            - {pkg: os, desc: a decision does no I/O}
            - {pkg: io, desc: a decision does no I/O}
            - {pkg: net, desc: a decision does no I/O}
            - {pkg: math/rand, desc: the same input gives the same decision}
            - {pkg: crypto/rand, desc: the same input gives the same decision}
        config:
          list-mode: strict
          files: ["${config-path}/config/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events, healer/internal/textfile, healer/internal/typo$, github.com/goccy/go-yaml]
        detector:
          list-mode: strict
          files: ["${config-path}/detector/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events, healer/internal/beat]
        executor:
          list-mode: strict
          files: ["${config-path}/executor/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/events
            - healer/planner
            - github.com/cenkalti/backoff/v5
            - golang.org/x/sync
        keeper:
          list-mode: strict
          files: ["${config-path}/keeper/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/planner, healer/internal/beat]
        api:
          list-mode: strict
          files: ["${config-path}/api/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events, healer/control, healer/docs, healer/api/console, github.com/prometheus/client_golang]
        console:
          list-mode: strict
          files: ["${config-path}/api/console/*.go", "!$test"]
          allow: [$gostd]
        control:
          list-mode: strict
          files: ["${config-path}/control/*.go", "!$test"]
          allow: [$gostd]
        rescue:
          list-mode: strict
          files: ["${config-path}/rescue/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/rescue/internal
            - github.com/jackc/pgx/v5/pgconn
        rescue-touch:
          list-mode: strict
          files: ["${config-path}/internal/data/keyset/*.go", "!$test"]
          allow: [$gostd, healer/topology]
        rescue-decide:
          list-mode: strict
          files: ["${config-path}/internal/data/conflict/*.go", "!$test"]
          allow: [$gostd, healer/internal/data/keyset$]
          deny:
            - {pkg: context, desc: a decision has nobody to wait for}
            - {pkg: os, desc: a decision does no I/O}
            - {pkg: net, desc: a decision does no I/O}
            - {pkg: time, desc: a decision reads no clock}
        rescue-db:
          list-mode: strict
          files: ["${config-path}/internal/data/db/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/internal/data/keyset$, github.com/jackc/pgx/v5/pgconn]
        rescue-wal:
          list-mode: strict
          files: ["${config-path}/internal/data/wal/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/db$
            - github.com/jackc/pglogrepl
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgproto3
        rescue-gate:
          list-mode: strict
          files: ["${config-path}/internal/data/gate/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/internal/data/keyset$]
        rescue-evidence:
          list-mode: strict
          files: ["${config-path}/internal/data/evidence/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/conflict$
            - healer/internal/data/db$
            - healer/internal/data/wal$
            - github.com/jackc/pgx/v5/pgconn
        # Only these two write rows, and so only they know the gate and ask for evidence.
        rescue-apply-rows:
          list-mode: strict
          files: ["${config-path}/internal/data/apply/*.go", "${config-path}/internal/data/rowsync/bykey/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/conflict$
            - healer/internal/data/db$
            - healer/internal/data/wal$
            - healer/internal/data/evidence$
            - healer/internal/data/gate$
            - healer/internal/parallel
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgproto3
            - golang.org/x/sync
        rescue-unblock:
          list-mode: strict
          files: ["${config-path}/internal/data/unblock/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/conflict$
            - healer/internal/data/db$
            - healer/internal/data/wal$
            - healer/internal/data/rowsync/bykey$
            - github.com/jackc/pgx/v5/pgconn
        rescue-duplicate:
          list-mode: strict
          files: ["${config-path}/internal/data/duplicate/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/conflict$
            - healer/internal/data/db$
            - healer/internal/data/wal$
            - healer/internal/data/rowsync/bykey$
            - healer/internal/data/apply$
            - healer/internal/data/evidence$
            - healer/internal/data/gate$
            - github.com/jackc/pgx/v5/pgconn
        compare:
          list-mode: strict
          files: ["${config-path}/compare/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/rescue
            - healer/internal/parallel
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgtype
            - golang.org/x/sync
        postgres:
          list-mode: strict
          files: ["${config-path}/postgres/**/*.go", "${config-path}/postgres/*.go", "!**/postgres/enginetest/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/postgres
            - healer/detector
            - healer/internal/parallel
            - healer/internal/typo$
            - github.com/jackc/pgx/v5
            - github.com/jackc/pglogrepl
            - golang.org/x/sync
            - golang.org/x/sys/unix
        permit:
          list-mode: strict
          files: ["${config-path}/internal/data/repairs/permit/*.go", "!$test"]
          allow: [errors, fmt, slices, strings, healer/topology, healer/planner]
        chaos-history:
          list-mode: strict
          files: ["${config-path}/chaos/history/*.go", "!$test"]
          allow: [$gostd, healer/topology]
        chaos-check:
          list-mode: strict
          files: ["${config-path}/chaos/check/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/events
            - healer/chaos/history
            - github.com/anishathalye/porcupine
          deny:
            - {pkg: context, desc: a judgement has nobody to wait for}
            - {pkg: os, desc: a judgement does no I/O}
            - {pkg: net, desc: a judgement does no I/O}
            - {pkg: math/rand, desc: the same run gives the same violations}
            - {pkg: crypto/rand, desc: the same run gives the same violations}
        chaos-snapshot:
          list-mode: strict
          files: ["${config-path}/chaos/snapshot/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/postgres/mark, healer/chaos/history, github.com/jackc/pgx/v5]
        chaos-workload:
          list-mode: strict
          files: ["${config-path}/chaos/workload/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/chaos/history, healer/chaos/snapshot, github.com/jackc/pgx/v5]
        spockwire:
          list-mode: strict
          files: ["${config-path}/postgres/spock/wire/**/*.go", "${config-path}/postgres/spock/wire/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/postgres/spock/wire$]
          deny:
            - {pkg: context, desc: a translation has nobody to wait for}
            - {pkg: os, desc: a translation does no I/O}
            - {pkg: io, desc: a translation does no I/O}
            - {pkg: net, desc: a translation does no I/O}
            - {pkg: time, desc: a translation reads no clock}
            - {pkg: math/rand, desc: the same input gives the same output}
            - {pkg: crypto/rand, desc: the same input gives the same output}
        chaos-report:
          list-mode: strict
          files: ["${config-path}/chaos/report/*.go", "!$test"]
          allow:
            - $gostd
            - healer/events
            - healer/chaos/history
            - healer/chaos/check
            - healer/internal/htmldoc
            - healer/internal/lab/bench/plot
            - maragu.dev/gomponents
        chaos-fault:
          list-mode: strict
          files: ["${config-path}/chaos/fault/*.go", "!$test"]
          allow: [$gostd]
        chaos-scenario:
          list-mode: strict
          files: ["${config-path}/chaos/scenario/*.go", "!$test"]
          allow: [$gostd, healer/chaos/fault, healer/chaos/workload, healer/events, healer/planner, healer/internal/textfile, github.com/goccy/go-yaml]
        # Every driver has one home.
        homes:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!**/postgres/*.go"
            - "!**/postgres/**/*.go"
            - "!**/rescue/*.go"
            - "!**/rescue/internal/**/*.go"
            - "!**/compare/*.go"
            - "!**/internal/lab/localpg/*.go"
            - "!**/internal/lab/localpg/**/*.go"
            - "!**/internal/data/history/*.go"
            - "!**/internal/workflow/steps/*.go"
            - "!**/internal/data/repairs/*.go"
            - "!**/internal/data/verification/*.go"
            - "!**/internal/lab/bench/**/*.go"
            - "!**/chaos/workload/*.go"
            - "!**/chaos/snapshot/*.go"
            - "!**/internal/lab/chaoslab/*.go"
          deny:
            - {pkg: github.com/jackc/pgx/v5, desc: PostgreSQL is spoken in package postgres}
            - {pkg: github.com/jackc/pglogrepl, desc: logical replication is spoken in packages postgres and rescue}
        pool:
          list-mode: lax
          files: [$all, "!$test", "!**/postgres/*.go"]
          deny:
            - {pkg: github.com/jackc/pgx/v5/pgxpool, desc: only package postgres keeps a pool}
        bus:
          list-mode: lax
          files: [$all, "!$test", "!**/events/natsbus/*.go"]
          deny:
            - {pkg: github.com/nats-io, desc: NATS is spoken in package events/natsbus}
        gossip:
          list-mode: lax
          files: [$all, "!$test", "!**/detector/gossip/*.go", "!**/detector/gossip/**/*.go", "!**/internal/lab/bench/detect/*.go"]
          deny:
            - {pkg: github.com/hashicorp/memberlist, desc: gossip is spoken in package detector/gossip}
        screen:
          list-mode: lax
          files: [$all, "!$test", "!**/internal/command/cli/*.go", "!**/internal/command/demo/*.go", "!**/internal/command/demo/**/*.go", "!**/internal/command/verify/*.go", "!**/internal/command/repairs/*.go", "!**/internal/command/nodes/*.go", "!**/internal/command/promoted/*.go", "!**/internal/command/recovery/*.go", "!**/internal/command/tail/*.go", "!**/internal/command/doctor/*.go", "!**/internal/command/discover/*.go", "!**/internal/command/watch/*.go", "!**/internal/command/chaos/*.go", "!**/internal/command/uninstall/*.go", "!**/internal/command/draw/*.go", "!**/cmd/healer/*.go"]
          deny:
            - {pkg: charm.land, desc: only commands and the demo draw}
            - {pkg: github.com/spf13, desc: only commands have flags}
        logging:
          list-mode: lax
          files: [$all, "!**/detector/gossip/*.go", "!**/detector/gossip/**/*.go"] # memberlist wants a log.Logger
          deny:
            - {pkg: log$, desc: use log/slog}
        all:
          list-mode: lax
          files: [$all]
          deny:
            - {pkg: math/rand$, desc: use math/rand/v2}
            - {pkg: io/ioutil, desc: use io and os}
            - {pkg: github.com/pkg/errors, desc: use errors}
  exclusions:
    generated: strict
    rules:
      # The gate, what lies behind it, and what only touches clusters of its own.
      - path: ^(internal/(repairs|lab|command/demo)|rescue|compare)/|_test\.go
        linters: [exhaustruct]
      - path-except: ^planner/[a-z]+\.go$
        linters: [forbidigo]
        text: a decision reads no clock
      - path: _test\.go
        linters: [bodyclose, gochecknoglobals, gosec, noctx, unparam]
      - path: _test\.go
        linters: [nolintlint]
        text: is unused for linter "(gosec|noctx)"
      - path: _test\.go
        linters: [errcheck]
        source: defer .*\.Close\(.*\)$
      # TestMain and the processes that tests start end themselves.
      - path: _test\.go
        linters: [forbidigo]
        text: (os\.Exit|fmt\.Print)
      # In the fake time of testing/synctest sleeping is how to let it pass.
      - path: (keeper/keeper|detector/gossip/(cluster|secure|heal|missing)|detector/pause|internal/command/meter/meter|internal/command/recovery/pace)_test\.go
        linters: [forbidigo]
        text: time\.Sleep
      - path: (cmd/healer|internal/lab/(getpostgres|apiuse))/main\.go
        linters: [forbidigo]
        text: os\.Exit
      # The linker stamps the version.
      - path: cmd/healer/main\.go
        linters: [gochecknoglobals]
        text: version is a global variable
      # Servers for tests and the demo: another user must reach their files.
      # wiretest writes a protocol for tests.
      - path: (internal/(lab/(localpg|localcluster|localnet|chaoslab)|command/demo)|postgres/spock/wire/wiretest)/
        linters: [gosec]
        text: G(115|122|301|302|306|404)

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
