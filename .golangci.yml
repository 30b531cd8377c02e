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
      # docs/internals/architecture.md has the layers. Within a layer, TestFoldersFormNoCircle in internal/lab/doctest keeps the direction.
      # Packages named *test are test code, which may import from any layer.
      rules:
        # The layers, from low to high. In a lax list, an entry of allow is an exception from a shorter one of deny.
        base:
          list-mode: lax
          files:
            - "${config-path}/{topology,control,docs}/**"
            - "${config-path}/internal/{build,codes,concurrent,file,text,rules,sql,installed}/**"
            - "!$test"
          allow: [healer/topology, healer/internal/codes, healer/internal/file, healer/internal/rules, healer/internal/sql]
          deny:
            - {pkg: healer/, desc: types and small tools know nothing of the layers above them}
        core:
          list-mode: lax
          files:
            - "${config-path}/{events,config,detector,planner,executor,keeper,api}/**"
            - "${config-path}/internal/primary/**"
            - "!$test"
          allow:
            - healer/internal/codes
            - healer/internal/concurrent
            - healer/internal/file
            - healer/internal/text
            - healer/internal/rules
            - healer/internal/primary
          deny:
            - {pkg: healer/postgres, desc: the core reaches servers only through interfaces}
            - {pkg: healer/internal/, desc: the core knows only the base}
        servers:
          list-mode: lax
          files:
            - "${config-path}/{postgres,rescue,compare}/**"
            - "${config-path}/internal/{mesh,setup,data,subtables,health}/**"
            - "!$test"
          deny:
            - {pkg: healer/executor, desc: this layer runs no plans}
            - {pkg: healer/internal/workflow, desc: this layer runs no plans}
        # The agent, and all that it is made of.
        product:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${config-path}/**/*test/*.go"
            - "!${config-path}/{cmd,chaos,compare}/**"
            - "!${config-path}/internal/{command,lab,bench}/**"
          deny:
            - {pkg: healer/internal/command, desc: commands use the packages below them}
            - {pkg: healer/internal/lab, desc: "local clusters are for tests, chaos runs and the demo"}
            - {pkg: healer/internal/bench, desc: benchmarks use the packages below them}
            - {pkg: healer/chaos, desc: the product knows nothing of how it is judged}
            - {pkg: healer/rescue, desc: it only forwards released names; import the package below internal/data}
            - {pkg: healer/compare, desc: it only forwards released names; import internal/data/compare/rowsync}
        # No I/O, no context and no random numbers. Times are values here: forbidigo keeps the clock out.
        pure:
          list-mode: strict
          files:
            - "${config-path}/{topology,planner,postgres/spock/wire,chaos/check}/*.go"
            - "${config-path}/internal/rules/**"
            - "${config-path}/internal/primary/{election,role,ladder}/*.go"
            - "${config-path}/internal/data/{compare/conflict,migration/ddl,repair/repairs/permit}/*.go"
            - "!$test"
          allow: [
            bytes, cmp, crypto/sha256, encoding, errors, fmt, hash/crc32, maps, math$, math/big, regexp, slices, sort,
            strconv, strings, time, github.com/anishathalye/porcupine,
            healer/topology, healer/planner, healer/internal/codes, healer/internal/rules, healer/internal/primary,
            # For their types and their quoting.
            healer/events$, healer/events/schema, healer/chaos/history, healer/internal/sql,
            healer/internal/data/migration/catalog,
          ]
        # A judge that shared the product's code would share its mistakes.
        judges:
          list-mode: lax
          files: ["${config-path}/chaos/{history,check,snapshot,workload,fault}/*.go", "!$test"]
          allow:
            - healer/topology
            - healer/events
            - healer/chaos
            - healer/postgres/mark
            - healer/internal/concurrent
            - healer/internal/rules/term
          deny:
            - {pkg: healer/, desc: a chaos run reads and judges the servers by itself}
        # Who may write rows. Without these packages there is no gate to write through; see exhaustruct above.
        rows:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${config-path}/{rescue,chaos/internal/chaoslab}/**"
            - "!${config-path}/internal/{workflow,agent,command,bench}/**"
            - "!${config-path}/internal/data/{carry,unique,repair/repairs,compare/merge,compare/verification}/**"
          deny:
            - {pkg: healer/internal/data/repair/repairs$, desc: this package decides on no write}
            - {pkg: healer/internal/data/carry/apply, desc: this package applies no transactions}
        # The homes of the drivers.
        pgx:
          list-mode: lax
          files:
            - $all
            - "!$test"
            - "!${config-path}/{postgres,rescue,chaos/workload,chaos/snapshot,chaos/internal}/**"
            - "!${config-path}/internal/{sql,mesh,data,subtables,workflow,lab/localpg,bench}/**"
            - "!${config-path}/internal/{health/constraints,health/delivery,command/verify,command/sidebyside}/**"
          deny:
            - {pkg: github.com/jackc, desc: PostgreSQL is spoken in package postgres and the data layer}
        # Each of these has one home, which the exclusions below name.
        homes:
          list-mode: lax
          files: [$all, "!$test"]
          deny:
            - {pkg: github.com/jackc/pgx/v5/pgxpool, desc: only package postgres keeps a pool}
            - {pkg: github.com/jackc/pglogrepl, desc: only packages postgres and wal speak logical replication}
            - {pkg: github.com/nats-io, desc: only package natsbus speaks NATS}
            - {pkg: github.com/hashicorp/memberlist, desc: only package gossip uses memberlist}
            - {pkg: charm.land, desc: only commands draw}
            - {pkg: github.com/spf13, desc: only commands have flags}
            - {pkg: healer/internal/agent, desc: only the program runs an agent}
        outdated:
          list-mode: lax
          files: [$all]
          deny:
            - {pkg: log$, desc: use log/slog}
            - {pkg: math/rand$, desc: use math/rand/v2}
            - {pkg: io/ioutil, desc: use io and os}
            - {pkg: github.com/pkg/errors, desc: use errors}
  exclusions:
    generated: strict
    rules:
      # The homes.
      - {linters: [depguard], text: keeps a pool, path: '^postgres/\w+\.go'}
      - {linters: [depguard], text: speak logical replication, path: ^(postgres|internal/data/server/wal)/}
      - {linters: [depguard], text: speaks NATS, path: ^(events/natsbus|examples)/}
      - {linters: [forbidigo], path: ^examples/} # whole programs in one short file
      - {linters: [depguard], text: uses memberlist, path: ^(detector/gossip|internal/bench/detect)/}
      - {linters: [depguard], text: use log/slog, path: ^detector/gossip/} # memberlist wants a log.Logger
      - {linters: [depguard], text: only commands, path: ^(cmd|internal/command)/}
      - {linters: [depguard], text: runs an agent, path: ^(cmd|internal/agent)/}
      # The gate, what lies behind it, and what only touches clusters of its own.
      - path: ^internal/(data/(repair/repairs|compare/rowsync|carry/(apply|replay)|unique/(duplicate|unblock))|bench|command/demo)/|_test\.go
        linters: [exhaustruct]
      - path: ^internal/workflow/run\.go|_test\.go
        linters: [forbidigo]
        text: plans are run by
      - path: ^(rescue|compare|internal/(data/compare/rowsync|bench))/|_test\.go
        linters: [forbidigo]
        text: rows are compared by
      - path-except: ^(planner|postgres/spock/wire|internal/(rules/\w+|primary/\w+|data/.*/(conflict|ddl|permit)))/[a-z]+\.go$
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
      - path: (chaos/internal|internal/(lab/(localpg|localcluster|localnet)|command/demo)|postgres/spock/wire/wiretest)/
        linters: [gosec]
        text: G(115|122|301|302|306|404)

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
  uniq-by-line: false
