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
      include: ['^healer/internal/data/(compare/rowsync/bykey\.Peer|carry/apply\.Target|compare/rowsync\.Node)$']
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
        - pattern: ^executor\.New(Once)?$
          msg: plans are run by workflow.Run
        - pattern: ^(rowsync\.Scan|bykey\.(Verify|CompareRows|CompareSets))$
          msg: rows are compared by rowsync.Run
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
          allow: [$gostd, healer/topology, healer/events, healer/internal/primary/term, healer/internal/primary/quorum, healer/internal/primary/restore, healer/internal/health/walbudget]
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
          allow: [$gostd, healer/topology, healer/events, healer/internal/file/textfile, healer/internal/text/typo$, github.com/goccy/go-yaml]
        detector:
          list-mode: strict
          files: ["${config-path}/detector/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events, healer/internal/concurrent/beat]
        election:
          list-mode: strict
          files: ["${config-path}/internal/primary/election/*.go", "!$test"]
          allow: [cmp, slices, time]
        term:
          list-mode: strict
          files: ["${config-path}/internal/primary/term/*.go", "!$test"]
          allow: [fmt, hash/crc32, slices, strconv, strings, healer/topology]
        quorum:
          list-mode: strict
          files: ["${config-path}/internal/primary/quorum/*.go", "!$test"]
          allow: [cmp, fmt, regexp, slices, strconv, strings, healer/topology, healer/internal/primary/term$]
        role:
          list-mode: strict
          files: ["${config-path}/internal/primary/role/*.go", "!$test"]
          allow: [cmp, errors, fmt, slices, strings, time, healer/topology, healer/planner, healer/internal/primary]
        ladder:
          list-mode: strict
          files: ["${config-path}/internal/primary/ladder/*.go", "!$test"]
          allow: [cmp, errors, fmt, slices, strings, time, healer/topology, healer/planner, healer/internal/primary/quorum$, healer/internal/primary/term$]
        access:
          list-mode: strict
          files: ["${config-path}/internal/data/server/access/*.go", "!$test"]
          allow:
            - $gostd
            - healer/postgres
            - healer/topology
            - healer/internal/concurrent/parallel$
            - healer/internal/data/server/db$
            - healer/internal/data/server/wal$
            - healer/internal/primary/quorum$
            - healer/internal/primary/term$
            - github.com/jackc/pgx/v5
        primary:
          list-mode: strict
          files: ["${config-path}/internal/primary/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/detector$, healer/planner, healer/internal/concurrent/beat, healer/internal/primary/election, healer/internal/primary/quorum, healer/internal/primary/restore, healer/internal/primary/term]
        executor:
          list-mode: strict
          files: ["${config-path}/executor/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/events
            - healer/planner
            - healer/internal/file/atomicfile$
            - github.com/cenkalti/backoff/v5
            - golang.org/x/sync
        keeper:
          list-mode: strict
          files: ["${config-path}/keeper/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/planner, healer/internal/concurrent/beat]
        api:
          list-mode: strict
          files: ["${config-path}/api/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/events, healer/control, healer/docs, healer/api/console, healer/internal/health/harm, healer/internal/health/gossipkey, github.com/prometheus/client_golang]
        console:
          list-mode: strict
          files: ["${config-path}/api/console/*.go", "!$test"]
          allow: [$gostd]
        control:
          list-mode: strict
          files: ["${config-path}/control/*.go", "!$test"]
          allow: [$gostd]
        # These two only forward the released names.
        released:
          list-mode: strict
          files: ["${config-path}/rescue/*.go", "${config-path}/compare/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/rescue$, healer/internal/data, github.com/jackc/pgx/v5/pgconn]
        # The data layer, from the bottom up.
        keyset:
          list-mode: strict
          files: ["${config-path}/internal/data/keyset/*.go", "!$test"]
          allow: [$gostd, healer/topology]
        conflict:
          list-mode: strict
          files: ["${config-path}/internal/data/compare/conflict/*.go", "!$test"]
          allow: [$gostd, healer/internal/data/keyset$]
          deny:
            - {pkg: context, desc: a decision has nobody to wait for}
            - {pkg: os, desc: a decision does no I/O}
            - {pkg: net, desc: a decision does no I/O}
            - {pkg: time, desc: a decision reads no clock}
        gate:
          list-mode: strict
          files: ["${config-path}/internal/data/repair/gate/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/internal/data/keyset$]
        db:
          list-mode: strict
          files: ["${config-path}/internal/data/server/db/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/internal/data/keyset$, github.com/jackc/pgx/v5/pgconn]
        schema:
          list-mode: strict
          files: ["${config-path}/internal/data/server/schema/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/server/db$
            - github.com/jackc/pgx/v5$
            - github.com/jackc/pgx/v5/pgconn
        owner:
          list-mode: strict
          files: ["${config-path}/internal/data/server/owner/*.go", "!$test"]
          allow: [$gostd, healer/internal/data/server/db$, healer/internal/data/server/schema$, github.com/jackc/pgx/v5/pgconn]
        journal:
          list-mode: strict
          files: ["${config-path}/internal/data/migration/journal/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/postgres$, healer/internal/concurrent/parallel, healer/internal/data/server/db$, healer/internal/data/server/schema$, github.com/jackc/pgx/v5/pgconn]
        catalog:
          list-mode: strict
          files: ["${config-path}/internal/data/migration/catalog/*.go", "!$test"]
          allow: [$gostd, healer/topology, healer/internal/data/server/db$, healer/internal/data/server/schema$, github.com/jackc/pgx/v5/pgconn]
        ddl:
          list-mode: strict
          files: ["${config-path}/internal/data/migration/ddl/*.go", "!$test"]
          allow: [$gostd, healer/internal/data/server/db$, healer/internal/data/server/schema$, healer/internal/data/migration/catalog$]
          deny:
            - {pkg: context, desc: a decision has nobody to wait for}
            - {pkg: os, desc: a decision does no I/O}
            - {pkg: net, desc: a decision does no I/O}
        integrity:
          list-mode: strict
          files: ["${config-path}/internal/data/repair/integrity/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - github.com/jackc/pgx/v5/pgconn
        wal:
          list-mode: strict
          files: ["${config-path}/internal/data/server/wal/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - github.com/jackc/pglogrepl
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgproto3
        evidence:
          list-mode: strict
          files: ["${config-path}/internal/data/compare/evidence/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/compare/conflict$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - healer/internal/data/server/wal$
            - github.com/jackc/pgx/v5/pgconn
        # Only these two write rows.
        writers:
          list-mode: strict
          files: ["${config-path}/internal/data/carry/apply/*.go", "${config-path}/internal/data/compare/rowsync/bykey/*.go", "!$test"]
          allow:
            - $gostd
            - healer/postgres$
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/compare/conflict$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - healer/internal/data/server/owner$
            - healer/internal/data/repair/integrity$
            - healer/internal/data/server/wal$
            - healer/internal/data/compare/evidence$
            - healer/internal/data/repair/gate$
            - healer/internal/concurrent/parallel
            - golang.org/x/sync
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgproto3
        replay:
          list-mode: strict
          files: ["${config-path}/internal/data/carry/replay/*.go", "${config-path}/internal/data/unique/unblock/*.go", "${config-path}/internal/data/unique/duplicate/*.go", "${config-path}/internal/data/unique/repoint/*.go", "${config-path}/internal/data/carry/tail/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/compare/conflict$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - healer/internal/data/repair/integrity$
            - healer/internal/data/server/wal$
            - healer/internal/data/compare/evidence$
            - healer/internal/data/repair/gate$
            - healer/internal/data/carry/apply$
            - healer/internal/data/compare/rowsync/bykey$
            - healer/internal/data/unique/unblock$
            - healer/internal/data/unique/duplicate$
            - healer/internal/data/migration/journal$
            - healer/internal/concurrent/parallel
            - github.com/jackc/pgx/v5/pgconn
        rowsync:
          list-mode: strict
          files: ["${config-path}/internal/data/compare/rowsync/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/internal/data/keyset$
            - healer/internal/data/compare/conflict$
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - healer/internal/data/repair/integrity$
            - healer/internal/data/server/wal$
            - healer/internal/data/compare/evidence$
            - healer/internal/data/repair/gate$
            - healer/internal/data/compare/rowsync/bykey$
            - healer/internal/data/server/access$
            - healer/internal/primary/quorum$
            - healer/internal/primary/term$
            - healer/postgres$
            - healer/internal/mesh
            - healer/internal/concurrent/parallel
            - golang.org/x/sync
            - github.com/jackc/pgx/v5/pgconn
            - github.com/jackc/pgx/v5/pgtype
        mesh:
          list-mode: strict
          files: ["${config-path}/internal/mesh/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/postgres$
            - healer/postgres/engine
            - healer/internal/concurrent/parallel
            - golang.org/x/sync
            - github.com/jackc/pgx/v5/pgconn
        data:
          list-mode: lax
          files: ["${config-path}/internal/data/**/*.go", "!$test"]
          deny:
            - {pkg: healer/executor, desc: the data layer knows no plans}
            - {pkg: healer/internal/workflow, desc: the data layer knows no plans}
            - {pkg: healer/internal/health, desc: the data layer judges no cluster}
            - {pkg: healer/internal/agent, desc: the agent wires the packages below it}
            - {pkg: healer/internal/command, desc: commands use the packages below them}
        workflow:
          list-mode: lax
          files: ["${config-path}/internal/workflow/*.go", "${config-path}/internal/workflow/**/*.go", "!$test"]
          deny:
            - {pkg: healer/internal/agent, desc: the agent wires the packages below it}
            - {pkg: healer/internal/command, desc: commands use the packages below them}
        health:
          list-mode: lax
          files: ["${config-path}/internal/health/*.go", "${config-path}/internal/health/**/*.go", "!$test"]
          deny:
            - {pkg: healer/executor, desc: a check changes nothing}
            - {pkg: healer/internal/workflow, desc: a check changes nothing}
            - {pkg: healer/internal/data/repair/repairs, desc: a check changes nothing}
            - {pkg: healer/internal/agent, desc: the agent wires the packages below it}
            - {pkg: healer/internal/command, desc: commands use the packages below them}
        forwarders:
          list-mode: lax
          files: [$all, "!$test", "!**/rescue/*.go", "!${config-path}/compare/*.go"]
          deny:
            - {pkg: healer/rescue, desc: import the package below internal/data}
            - {pkg: healer/compare, desc: import internal/data/compare/rowsync}
        postgres:
          list-mode: strict
          files: ["${config-path}/postgres/**/*.go", "${config-path}/postgres/*.go", "!**/postgres/enginetest/*.go", "!$test"]
          allow:
            - $gostd
            - healer/topology
            - healer/postgres
            - healer/detector
            - healer/internal/data/server/db$
            - healer/internal/data/server/schema$
            - healer/internal/data/server/repeats$
            - healer/internal/concurrent/parallel
            - healer/internal/primary/term$
            - healer/internal/text/remedy$
            - healer/internal/text/typo$
            - github.com/jackc/pgx/v5
            - github.com/jackc/pglogrepl
            - golang.org/x/sync
            - golang.org/x/sys/unix
        permit:
          list-mode: strict
          files: ["${config-path}/internal/data/repair/repairs/permit/*.go", "!$test"]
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
          allow: [$gostd, healer/topology, healer/postgres/mark, healer/internal/primary/term$, healer/chaos/history, github.com/jackc/pgx/v5]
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
            - healer/internal/text/htmldoc
            - healer/internal/lab/bench/plot
            - maragu.dev/gomponents
        chaos-fault:
          list-mode: strict
          files: ["${config-path}/chaos/fault/*.go", "!$test"]
          allow: [$gostd]
        chaos-scenario:
          list-mode: strict
          files: ["${config-path}/chaos/scenario/*.go", "!$test"]
          allow: [$gostd, healer/chaos/fault, healer/chaos/workload, healer/events, healer/planner, healer/internal/file/textfile, github.com/goccy/go-yaml]
        # Every driver has one home.
        homes:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!**/postgres/*.go"
            - "!**/postgres/**/*.go"
            - "!**/rescue/*.go"
            - "!**/internal/data/**/*.go"
            - "!**/internal/mesh/*.go"
            - "!**/internal/subtables/*.go"
            - "!**/internal/health/constraints/*.go"
            - "!**/internal/health/delivery/*.go"
            - "!**/internal/command/verify/*.go"
            - "!**/internal/command/sidebyside/*.go"
            - "!**/internal/workflow/**/*.go"
            - "!**/internal/lab/localpg/*.go"
            - "!**/internal/lab/localpg/**/*.go"
            - "!**/internal/lab/bench/**/*.go"
            - "!**/chaos/workload/*.go"
            - "!**/internal/lab/app/*.go"
            - "!**/internal/lab/oneserver/*.go"
            - "!**/internal/lab/roaming/*.go"
            - "!**/internal/lab/wallets/*.go"
            - "!**/chaos/snapshot/*.go"
            - "!**/internal/lab/chaoslab/*.go"
          deny:
            - {pkg: github.com/jackc/pgx/v5, desc: PostgreSQL is spoken in package postgres and the data layer}
            - {pkg: github.com/jackc/pglogrepl, desc: logical replication is spoken in packages postgres and wal}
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
          files: [$all, "!$test", "!**/internal/command/cli/*.go", "!**/internal/command/demo/*.go", "!**/internal/command/demo/**/*.go", "!**/internal/command/verify/*.go", "!**/internal/command/repairs/*.go", "!**/internal/command/nodes/*.go", "!**/internal/command/promoted/*.go", "!**/internal/command/recovery/*.go", "!**/internal/command/tail/*.go", "!**/internal/command/doctor/*.go", "!**/internal/command/discover/*.go", "!**/internal/command/watch/*.go", "!**/internal/command/chaos/*.go", "!**/internal/command/uninstall/*.go", "!**/internal/command/detach/*.go", "!**/internal/command/schemas/*.go", "!**/internal/command/draw/*.go", "!**/cmd/healer/*.go"]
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
      - path: ^internal/(data/(repair/repairs|compare/rowsync|carry/(apply|replay)|unique/(duplicate|unblock))|lab|command/demo)/|_test\.go
        linters: [exhaustruct]
      - path: ^internal/workflow/run\.go|_test\.go
        linters: [forbidigo]
        text: plans are run by
      - path: ^(rescue|compare|internal/(data/compare/rowsync|lab))/|_test\.go
        linters: [forbidigo]
        text: rows are compared by
      - path-except: ^(planner|internal/primary/(role|ladder))/[a-z]+\.go$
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
      - path: (cmd/healer|internal/lab/(getpostgres|apiuse|headers|manual))/main\.go
        linters: [forbidigo]
        text: os\.Exit
      # The linker stamps the version.
      - path: cmd/healer/main\.go
        linters: [gochecknoglobals]
        text: version is a global variable
      # Servers for tests and the demo: another user must reach their files.
      # wiretest writes a protocol for tests.
      - path: (internal/(lab/(app|oneserver|roaming|wallets|localpg|localcluster|localnet|chaoslab)|command/demo)|postgres/spock/wire/wiretest)/
        linters: [gosec]
        text: G(115|122|301|302|306|404)

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
