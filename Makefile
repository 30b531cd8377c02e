# Everything here runs on a machine that has Go and make, and for servers a conda client
# or PostgreSQL; a C compiler is needed for the race detector alone. `make help` lists the targets.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help
MAKEFLAGS += --no-builtin-rules

VERSION ?= $(shell cat internal/build/VERSION)
# The release whose exported names have to stay, and the one that `make test-upgrade` begins with.
RELEASE ?= $(lastword $(shell tools/releases.sh))
FROM    ?= $(RELEASE)
# What `make demo` and `make test` pass on: make demo ARGS="--nodes 5",
# make test PKG=./config/... ARGS="-run TestErrors -v".
ARGS ?=
PKG  ?= ./...
# The program of pgEdge ACE, for the benches that race it. It is not part of this project.
ACE  ?=
# Whether the tests run with the race detector, which triples their processor time: RACE=1.
RACE ?=
# Tests with servers wait for half of their time, so more of them run at once than there are cores:
# this many packages, and this many tests of a crowded package.
TEST_JOBS     ?= 3
TEST_PARALLEL ?= $(shell echo $$(($$(nproc) + 1)))
TEST_TIMEOUT  ?= 30m
# Packages whose tests run several meshes with agents at a time. Each needs the machine to itself: where Linux
# shares the cores by session (autogroups), all tests and their agents together get as much as one PostgreSQL backend.
CROWDED       := healer/internal/(clustertest|lab/attack)
# Packages that test the servers of the lab, or build the program to kill it.
SERVERS_ONLY  := healer/internal/lab/(attack|localpg)
# The installed SQL and the table lock run inside clients' transactions, so CI leaves out none of their tests.
INSTALLED     := ./internal/installed ./internal/data/migration/tablelock
# How often a test that fails is run again; never by default. REPEATED is where such tests are listed.
RERUN    ?=
REPEATED := bin/repeated

# What `make dist` makes packages for.
ARCHS ?= amd64 arm64

TOOL := go tool -modfile=tools/go.mod

# Fewer garbage collections save the compiler and the tests a fifth of their processor time.
LAZY_GC := GOGC=400 GOMEMLIMIT=2GiB

# The program and its tests are compiled alike, so that each finds the other's packages in the build cache.
go = $(LAZY_GC) CGO_ENABLED=0 go $(1) -trimpath
# Without LAZY_GC, which the measured programs would inherit.
BENCH := CGO_ENABLED=0 go run -trimpath ./internal/bench
ifeq ($(RACE),)
TEST_ENV   := $(LAZY_GC) CGO_ENABLED=0
TEST_FLAGS := -trimpath
else
# By default each program sleeps for a second before it ends.
TEST_ENV   := $(LAZY_GC) CGO_ENABLED=1 GORACE="$${GORACE:-atexit_sleep_ms=10}"
TEST_FLAGS := -race
endif
# make lint vets.
TEST_FLAGS += -vet=off -timeout $(TEST_TIMEOUT)

# The command that tests some packages; flags of `go test` may follow it.
ifeq ($(RERUN),)
gotest = $(TEST_ENV) go test $(1) $(TEST_FLAGS)
else
# With new random numbers the repeat would miss the fault that the first run has found.
gotest = RAPID_SEED=$${RAPID_SEED:-1$$RANDOM$$RANDOM$$RANDOM} $(TEST_ENV) $(TOOL) gotestsum -f standard-quiet --hide-summary skipped --rerun-fails=$(RERUN) --rerun-fails-run-root-test --rerun-fails-abort-on-data-race \
	--rerun-fails-report "$$(mkdir -p $(REPEATED) && mktemp -p $(REPEATED))" --packages "$(1)" -- $(TEST_FLAGS)
endif

.PHONY: help
help: ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(firstword $(MAKEFILE_LIST)) |
		while IFS= read -r line; do
			printf '  make %-15s %s\n' "$${line%%:*}" "$${line##*## }"
		done

.PHONY: build
build: ## Build bin/healer: static, without paths of this machine
	$(call go,build) -ldflags "-s -w -X main.version=$(VERSION)" -o bin/healer ./cmd/healer

.PHONY: man
man: build ## Write the manual pages to bin/man
	mkdir -p bin/man
	bin/healer man --dir bin/man

# A warm cache hides a version that can no longer be downloaded.
.PHONY: modules
modules: ## Download the modules of the program and its tools into an empty cache, and drop it
	@export GOMODCACHE=$$(mktemp -d)
	trap 'rm -rf "$$GOMODCACHE"' EXIT
	for file in go.mod tools/go.mod tools/package/go.mod; do
		go mod download -modcacherw -modfile=$$file
		echo "$$file: every module resolves"
	done

.PHONY: postgres
postgres: ## Install the PostgreSQL servers for demo and tests
	$(call go,run) ./internal/lab/getpostgres

.PHONY: demo
demo: build postgres ## Run a real cluster here, kill a node, watch it heal
	bin/healer demo $(ARGS)

# What some tests need from Debian 12: a second engine, a manager of standbys, a pooler, a proxy, a browser, an old NATS,
# and Node.js for the subscriber in examples/.
# No package may start a server of its own: the tests start theirs. Where they cannot be
# installed, these tests skip and say so.
.PHONY: packages
packages: ## Install pglogical, Patroni, PgBouncer, HAProxy, Chromium, NATS and Node.js for the tests (Debian 12, root)
	@need=()
	[[ -e /usr/lib/postgresql/15/lib/pglogical.so ]] || need+=(postgresql-15-pglogical)
	command -v patroni >/dev/null && command -v patroni_raft_controller >/dev/null || need+=(patroni python3-pysyncobj)
	command -v pgbouncer >/dev/null || need+=(pgbouncer)
	PATH=$$PATH:/usr/sbin command -v haproxy >/dev/null || need+=(haproxy)
	command -v "$${CHROMIUM:-chromium}" >/dev/null || need+=(chromium)
	PATH=$$PATH:/usr/sbin command -v nats-server >/dev/null || need+=(nats-server)
	command -v npm >/dev/null || need+=(nodejs npm)
	missing() { echo "make packages: not installed: $$1: their tests skip, or fail where CI is set" >&2; }
	if (($${#need[@]})); then
		if [[ $$(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
			echo "make packages: not installed: as root on Debian 12, run: apt-get install $${need[*]}" >&2
		else
			tools/apt-install.sh "$${need[@]}" || missing "$${need[*]}"
		fi
	fi
	npm install --silent --ignore-scripts --no-audit --prefix examples/subscriber-js || missing "NATS' JavaScript packages"

.PHONY: test-unit
test-unit: ## Run the tests that need no server, and install nothing: PKG=./planner/... for some
	$(call gotest,$$(go list $(PKG) | grep -vE '^$(SERVERS_ONLY)$$' | xargs)) -short -p 4 $(ARGS)

.PHONY: test
test: postgres ## Run the tests, without their exhaustive variants: PKG=./planner/... for some, ARGS="-run X -v" for more
	@run() { # PACKAGES FLAGS...
		[[ -z $$1 ]] || $(call gotest,$$1) "$${@:2}" $(ARGS)
	}
	all=$$(go list $(PKG))
	failed=0
	run "$$(sed -E '\#^$(CROWDED)$$#d' <<< "$$all" | xargs)" -p $(TEST_JOBS) || failed=1
	run "$$(sed -nE '\#^$(CROWDED)$$#p' <<< "$$all" | xargs)" -p 1 -parallel $(TEST_PARALLEL) || failed=1
	exit $$failed

# A test that calls pgtest.Exhaustive runs only if -run chooses it.
.PHONY: test-all
test-all: ## Run the exhaustive variants too, and all with the race detector
	$(MAKE) test RACE=1 ARGS='-run=. $(ARGS)'

# The page is the only list of the guarantees' tests.
GUARANTEE_PAGE    := docs/internals/guarantee-tests.md
GUARANTEE_TESTS   = $(sort $(shell grep -owE 'Test[A-Z]\w*' $(GUARANTEE_PAGE)))
GUARANTEE_PATTERN = ^($(shell echo $(GUARANTEE_TESTS) | tr ' ' '|'))\b

.PHONY: test-guarantees
test-guarantees: ## Run each test that docs/internals/guarantee-tests.md names, once; none may skip: RACE=1 as in CI
	@fail() { echo "make test-guarantees: $(GUARANTEE_PAGE) names $$1" >&2; exit 1; }
	files=()
	for name in $(GUARANTEE_TESTS); do
		files+=($$(grep -rl --include='*_test.go' "^func $$name(" .)) || fail "$$name, but there is no such test"
	done
	packages=$$(dirname "$${files[@]}" | sort -u | xargs)
	mkdir -p bin
	unset HEALER_TEST_PART
	$(TOOL) gotestsum -f testname --jsonfile bin/guarantees.json --ignore-non-json-output-lines --raw-command -- \
		$(MAKE) -s test RERUN= PKG="$$packages" ARGS='-json -count=1 -run="$(GUARANTEE_PATTERN)" $(ARGS)'
	for name in $(GUARANTEE_TESTS); do
		grep -q '"Action":"pass".*"Test":"'$$name'"' bin/guarantees.json || fail "$$name, which was skipped"
	done

.PHONY: test-installed
test-installed: ## Run all tests of the installed SQL and the table lock, except those of make test-guarantees
	@unset HEALER_TEST_PART
	$(MAKE) -s test-all PKG="$(INSTALLED)" ARGS='-skip="$(GUARANTEE_PATTERN)" $(ARGS)'

.PHONY: test-others
test-others: ## Run make test-all without the tests of make test-guarantees and make test-installed
	@installed=$$(go list $(INSTALLED))
	others=$$(go list $(PKG) | grep -vxF "$$installed" | xargs)
	$(MAKE) -s test-all PKG="$$others" ARGS='-skip="$(GUARANTEE_PATTERN)" $(ARGS)'

.PHONY: test-times
test-times: ## Run make test, and list what has failed and what takes longest: ARGS=-run=. for all tests
	@mkdir -p bin
	failed=0
	$(MAKE) test ARGS='-json -count=1 $(ARGS)' >bin/tests.json || failed=1
	sed -nE 's#.*"Action":"(pass|fail)","Package":"healer/([^"]*)"(,"Test":"([^"]*)")?,"Elapsed":([0-9.]+).*#\5\t\1\t\2 \4#p' bin/tests.json |
		sort -rn >bin/test-times.txt
	awk 'NR <= 40 || $$2 == "fail"' bin/test-times.txt
	echo "$$SECONDS s in all. Every test is in bin/test-times.txt, and its output in bin/tests.json"
	exit $$failed

# The console's page in a real browser. ARGS="-args -shots DIR" keeps pictures of it.
.PHONY: test-console
test-console: ## Run the console in headless Chromium (Debian: apt-get install chromium)
	$(TEST_ENV) go test ./api/console $(TEST_FLAGS) -tags console -count 1 $(ARGS)

# What differs between the versions of PostgreSQL: what the log has of each change,
# prepared transactions, large values, and who may do what. With FAR_MAJOR the replays
# also take their servers for distant ones.
OLDER_MAJORS := 16 17
FAR_MAJOR    := 17
OLDER_TESTS  := ^(TestEveryChange|TestTablesThatTakeOnlyInserts|TestPreparedTransactionsOfTheGap|TestPartitionsThroughTheirRoot|TestLeastPrivilegedRoleHeals|TestEngine|TestMixedMajorsHealWhicheverIsLost)$$
# The exhaustive tests of INSTALLED that run there too. They need a run of their own, because -run turns on all that
# it matches.
OLDER_EXHAUSTIVE := ^(TestWritersWaitAsOnOneServer|TestNoLockOutlivesItsAgentOrItsOrigin|TestEmergencySwitch|Test(Disarmed|NoSetting|Installing|ClientsCode|StatementLeaves).*)$$

.PHONY: test-majors
test-majors: postgres ## Run what depends on the version on PostgreSQL 16 and 17 too
	@for major in $(OLDER_MAJORS); do
		echo "PostgreSQL $$major"
		export HEALER_TEST_FAR=$$([[ $$major != $(FAR_MAJOR) ]] || echo 1)
		HEALER_TEST_PG=$$major $(call gotest,./internal/data/carry/replay ./internal/clustertest ./postgres/native) -p $(TEST_JOBS) -run='$(OLDER_TESTS)'
		unset HEALER_TEST_FAR
		HEALER_TEST_PG=$$major $(call gotest,$(INSTALLED)) -p $(TEST_JOBS)
		HEALER_TEST_PG=$$major $(call gotest,$(INSTALLED)) -p $(TEST_JOBS) -run='$(OLDER_EXHAUSTIVE)'
	done

# The tests make the servers and the mesh themselves, in directories of their own.
SPOCK_TESTS    := ^(TestEngine|TestSpock.*|Test.*OfSpock)$$
SPOCK_PACKAGES := ./postgres/spock ./internal/health/flow ./internal/command/discover ./internal/command/doctor ./internal/command/nodes ./internal/command/recovery ./internal/command/verify ./chaos/internal/chaoslab ./internal/clustertest
# What docs/internals/recovery-slots.md names, and continuous comparison, once more on Spock.
EITHER_TESTS    := ^(TestKilledNodeHealsItself|TestVanishedHostIsHealed|TestAdvisedPlanIsApproved|TestRecoveryByHandBesideAgents|TestKeeperHoldsTheGap|TestRestartInTheMiddleOfTheRecovery|TestOperatorsPauseCancelAndAcknowledge|TestCancelledRecoveryOfALivingNode|TestHealingWithoutNATS|TestTwoNodesLostAtOnce|TestFalseVerdictHarmsNothing|TestByHand|TestRunByHand|TestRowsResumed|TestDriftingRowsAreFound|TestDriftingRowsAreRepaired|TestWholeTablesAreCompared)$$
EITHER_PACKAGES := ./internal/command/recovery ./internal/clustertest

.PHONY: test-spock
test-spock: ## Run the tests that need Spock: HEALER_SPOCK_BINDIR=/usr/pgsql-17/bin
	@: "$${HEALER_SPOCK_BINDIR:?name the bin directory of a PostgreSQL with Spock: make test-spock HEALER_SPOCK_BINDIR=/usr/pgsql-17/bin}"
	export HEALER_SPOCK_BINDIR $(TEST_ENV)
	go test -count 1 -v $(TEST_FLAGS) -p 1 -run '$(SPOCK_TESTS)' $(SPOCK_PACKAGES) $(ARGS)
	HEALER_TEST_ENGINE=spock go test -count 1 -v $(TEST_FLAGS) -p 1 -run '$(EITHER_TESTS)' $(EITHER_PACKAGES) $(ARGS)
	go test -count 1 -v $(TEST_FLAGS) -p 1 -run '^(TestPrimaryMoves|TestWatcher|TestRepairDoesNotGetAheadOfASlot)$$/^spock$$' \
		./internal/command/verify ./internal/clustertest ./internal/data/migration/drift $(ARGS)

# The seeds are fixed, so that what a change meets is not drawn anew for each.
.PHONY: chaos
chaos: build postgres ## Break real clusters on purpose for a while, and judge them: ARGS="--seed 7 --plot gap"
	for file in $(CHAOS_FILES); do bin/healer chaos replay chaos/scenarios/$$file.yaml --keep bench/out/chaos; done
	bin/healer chaos soak --nodes 3 --runs 12 --seed 1 --for 75s --reduce 0 --keep bench/out/chaos $(ARGS)
	bin/healer chaos soak --primary --commit quorum --nodes 3 --runs 2 --seed 2 --reduce 0 --keep bench/out/chaos

CHAOS_FILES := deployed-under-conflicts killed-with-a-gap subscribed-anew-before-the-return reinserted-while-healing reinserted-after-its-lane restored-from-a-backup standby-without-the-last-transactions silent-changes rewritten-in-the-gap renamed-in-the-gap \
	handed-over-beside-a-laggard unsent-transfers-return stalled-in-a-pause confirmer-is-away tail-reaches-a-late-node stores-are-lost

# Hours: each run takes some 10 s. Results are added to what is there.
.PHONY: chaos-soak
chaos-soak: build postgres ## Make 300 runs and keep their results: ARGS="--runs 1000 --seed 5000"
	mkdir -p bench/out
	bin/healer chaos soak --runs 300 --seed 1 --nodes 3..5 --pg 16,17,18 --keep bench/out/chaos -o json $(ARGS) >> bench/out/chaos.jsonl

.PHONY: bench-rescue
bench-rescue: postgres ## Race the replay of gaps against PostgreSQL's own: ARGS="-scale 0.1" for a quick look
	$(BENCH)/rescue $(ARGS)

.PHONY: bench-heal
bench-heal: build postgres ## Kill nodes and time the healing, beside pgEdge ACE if it is named: ACE=/path/to/ace, ARGS="-runs 1" for a quick look
	$(BENCH)/heal -ace "$(ACE)" $(ARGS)

.PHONY: chaos-docs
chaos-docs: ## Write the tables of bench/chaos.md, and all others, from the files in bench/out
	$(BENCH)/publish

.PHONY: chaos-mutants
chaos-mutants: postgres ## Soak agents with deliberate bugs until a checker finds each: ARGS="-only no_origin -runs 10"
	$(BENCH)/mutants $(ARGS)

.PHONY: bench-clients
bench-clients: build postgres ## Time how long clients behind HAProxy cannot write, beside Patroni; as root: ARGS="-systems healer -runs 1" for a quick look
	$(BENCH)/clients $(ARGS)

.PHONY: bench-detect
bench-detect: build postgres ## Time the detection of failures, beside plain memberlist: as root, ARGS="-trials 1 -only SIGKILL" for a quick look
	$(BENCH)/detect $(ARGS)

.PHONY: bench-idle
bench-idle: build postgres ## Measure what Healer costs a cluster in which nothing happens: ARGS="-nodes 3 -for 20s" for a quick look
	$(BENCH)/idle $(ARGS)

.PHONY: bench-writers
bench-writers: build postgres ## Measure clients on all nodes, without agents and with them: ARGS="-runs 1 -seconds 2 -rows 10000" for a quick look
	$(BENCH)/writers $(ARGS)

.PHONY: bench-ddl
bench-ddl: build postgres ## Time migrations beside writers on all nodes: ARGS="-runs 1" for a quick look
	$(BENCH)/ddl $(ARGS)

.PHONY: bench-subscribers
bench-subscribers: build postgres ## Kill the node of the subscribers in examples/, and time node.failed: ARGS="-runs 1" for a quick look
	$(BENCH)/subscribers $(ARGS)

.PHONY: bench-verify
bench-verify: build postgres ## Time the comparison of a table, beside pgEdge ACE if it is named: ACE=/path/to/ace
	$(BENCH)/verify -ace "$(ACE)" $(ARGS)

.PHONY: picture
picture: build postgres ## Take the README's picture of the console during a real recovery (needs Chromium)
	$(call go,run) -tags console ./internal/bench/picture

# With the flags of make build, so that the packages are compiled already.
.PHONY: lint
lint: ## Check style, mistakes, and which package may import which
	$(call go,run) ./internal/lab/headers $$(go list -f '{{.Dir}}' $(PKG))
	$(LAZY_GC) GOMEMLIMIT=8GiB CGO_ENABLED=0 GOFLAGS="$$(go env GOFLAGS) -trimpath" $(TOOL) golangci-lint run $(PKG)

# Programs are built on these names: what they find in the release has to stay.
.PHONY: api-check
api-check: ## Compare the exported Go names with those of a release: RELEASE=0.7
	@dir=$$(mktemp -d)
	trap 'rm -rf "$$dir"' EXIT
	# As in make build, so that the packages which a release shares with the working tree are compiled already.
	export CGO_ENABLED=0 GOFLAGS="$$(go env GOFLAGS) -trimpath"
	tools/release-source.sh "$(RELEASE)" "$$dir"
	go build -modfile=tools/go.mod -o "$$dir/apidiff" golang.org/x/exp/cmd/apidiff
	apidiff() { "$$dir/apidiff" -m "$$@" 2> >(grep -v '^Ignoring internal package' >&2); }
	(cd "$$dir" && apidiff -w released healer)
	changes=$$(apidiff -incompatible "$$dir/released" healer)
	# A type may have moved: the next check shows whether its old name still does all it did.
	gone=$$(sed -E 's#healer/([a-z]+/)*([a-z]+\.)?##g; s#(from|to) [a-z]+\.#\1 #g' <<< "$$changes" | grep -vE ' changed from (.*) to \1$$' || true)
	go run ./internal/lab/apiuse "$$dir" > "$$dir/_use.go"
	echo '{"Replace": {"$(CURDIR)/apiuse/use.go": "'"$$dir"'/_use.go"}}' > "$$dir/_overlay.json"
	gone+=$$(go build -gcflags=-e -overlay "$$dir/_overlay.json" ./apiuse 2>&1 || true)
	if [[ -n $$gone ]]; then
		echo "make api-check: programs that were written for $(RELEASE) do not compile any more:" >&2
		echo "$$gone" >&2
		exit 1
	fi

.PHONY: fmt
fmt: ## Format the code
	$(TOOL) gofumpt -w $$(git ls-files --cached --others --exclude-standard '*.go')

.PHONY: dist
dist: ## Make the release in dist/: archives, .deb and .rpm: ARCHS="amd64 arm64"
	deploy/package/dist.sh "$(VERSION)" $(ARCHS)

.PHONY: test-dist
test-dist: ## Make the release of the last commit twice, in two directories, and compare the bytes
	deploy/package/test-dist.sh $(ARCHS)

.PHONY: test-upgrade
test-upgrade: postgres ## Upgrade a cluster one agent at a time and lose a node at each step: FROM=0.7, ARGS="-only primary"
	deploy/package/test-upgrade.sh "$(FROM)" $(ARGS)

.PHONY: test-deb
test-deb: postgres ## Install the .deb on this machine, heal a cluster with it, remove it (needs root)
	deploy/package/test-deb.sh

.PHONY: clean
clean: ## Remove what was built and installed
	rm -rf bin dist
