# Run "make" to list the targets.
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory
GO     ?= go
LINTER := tools/bin/golangci-lint
JS_TOOLS := tools/js/node_modules/.package-lock.json
BUILD  := $(shell git describe --always --tags --dirty --abbrev=12 2>/dev/null)

# One set of flags, so that tests, programs and linter share what is compiled, in any clone. CONTRIBUTING.md repeats it.
export GOFLAGS := $(filter-out -trimpath,$(shell $(GO) env GOFLAGS)) -trimpath
# The packages ship static programs, so the tests use the same. Only the race detector needs cgo.
export CGO_ENABLED := 0

# The compiler needs a sixth less CPU time if it collects no garbage below 1 GiB. Its output is the same.
COMPILE := -toolexec 'env GOGC=off GOMEMLIMIT=1GiB'
GOTEST  := $(GO) test $(COMPILE) -vet=off
# This compiles the tests of packages without linking them. Otherwise the compiler would delay the hosts of the first tests.
PRECOMPILE := $(GO) list $(COMPILE) -export -test -deps >/dev/null

# Packages are built with the toolchain that go.mod names, so these targets use it whatever Go is installed.
check check-all lint govulncheck test-release bench: export GOTOOLCHAIN := $(shell sed -n 's/^toolchain //p' go.mod)

# These targets share the programs in bin, instead of building them once for each test package.
WITH_PROGRAMS := test test-long hunt e2e e2e-short test-harness race stress upgrade faults failovers doctors clients life console test-release bench
$(WITH_PROGRAMS): export TEST_BIN := $(CURDIR)/bin
$(WITH_PROGRAMS): build

# The tests start hundreds of hosts, and each fills its WAL files with zeros. Their files therefore
# go to memory if 8 GiB are free there. The fault, chaos and power cut tests always use the disk.
MEMORY_DIR := $(shell findmnt -bnfo AVAIL,OPTIONS /dev/shm 2>/dev/null | awk '$$1 > 2^33 && !/noexec/ {print "/dev/shm"}')
test test-long hunt e2e e2e-short test-harness race stress clients life upgrade: export TMPDIR ?= $(or $(MEMORY_DIR),/tmp)

# "make help" lists the targets in three groups. A target that is in neither of these tests faults.
DAILY   := help|build|demo[a-z-]*|test|test-long|e2e|e2e-short|test-harness|lint|lint-js|race|stress|check|clients|life|console|promqltest
RELEASE := check-all|govulncheck|upgrade|bench|screenshot|deb rpm image|install|test-packages|release|test-release
TARGETS  = grep -hE '^[a-z0-9 -]+:.* \#\# ' $(MAKEFILE_LIST)
FORMAT   = sed 's/^/  /; s/:.*\#\# /\t/' | expand -t 18

help: ## list targets
	@echo "Daily work:";  $(TARGETS) | grep -E  '^($(DAILY)):' | $(FORMAT)
	@echo "Faults:";      $(TARGETS) | grep -Ev '^($(DAILY)|$(RELEASE)):' | $(FORMAT)
	@echo "Releases:";    $(TARGETS) | grep -E  '^($(RELEASE)):' | $(FORMAT)

build: ## bin/tnode and bin/tarbitrator
	$(GO) build $(COMPILE) -ldflags "-X github.com/tarbitrator/tarbitrator/internal/version.build=$(BUILD)" -o bin/ ./cmd/...

demo: build ## a whole pair on this machine, with real failovers; under a minute once it is compiled
	bin/tnode demo

demo-grow: build ## a pair under load becomes four hosts: the plan, the spread, p99 of writes; two minutes
	bin/tnode demo grow

demo-pair: build ## two pairs joined by pipes, both take writes, one is killed; half a minute: SINGLE=1 for two single hosts
	bin/tnode demo $(if $(SINGLE),single,pair)

demo-sites: build ## two sites of two hosts: the primary site is killed, then a switchover; under a minute
	bin/tnode demo sites

demo-hub: build ## three ships and a hub: one ship loses its link and catches up, then a query across all; half a minute
	bin/tnode demo hub

# The tests skip go vet, because "make lint" runs it. They often wait, so more run at once than two cores suggest.
test: ## quick tests: unit tests with a tenth of their long loops, the SQL cases, the tree's checks, one real failover; no root
	$(PRECOMPILE) $(SLOWEST) $(PRODUCT) ./test/lint
	$(GOTEST) -short -timeout 30m -p 4 -parallel 4 -skip PowerCut $(SLOWEST) $(PRODUCT) ./test/lint
	$(GOTEST) ./test/e2e -run '^TestPairSurvivesEachOfThree$$'

test-long: ## the unit tests that "make test" shortens or skips, whole: long loops and much data; no root
	$(PRECOMPILE) $(SHORTENED)
	$(GOTEST) -timeout 30m -p 3 -skip PowerCut $(SHORTENED)

E2E = ./test/e2e ./test/requirements ./test/guides ./test/stability ./test/monitoring

e2e: ## tests with real processes that need no root
	$(PRECOMPILE) $(E2E) ./test/model
	$(GOTEST) -timeout 30m -p 3 -parallel 8 $(E2E) ./test/model

e2e-short: ## the same without the random runs of test/model and the largest inputs, and with a sample of the long tables
	$(PRECOMPILE) $(E2E)
	$(GOTEST) -short -timeout 30m -p 3 -parallel 8 $(E2E)

test-harness: ## the tests of the simulators, the checkers and the other code that only tests use
	$(GOTEST) -timeout 30m -p 3 $(call without,./test/...,$(E2E) ./test/model ./test/lint)

# Each busy loop also ends by itself once this shell is gone, even after kill -9.
stress: ## "make test" while two busy loops load each core; or repeat one test there: PKG= RUN= COUNT=20
	$(PRECOMPILE) $(or $(PKG),./...)
	@trap 'kill $$loops' EXIT; \
	for i in $$(seq $$((2 * $$(nproc)))); do while kill -0 $$$$ 2>/dev/null; do :; done & loops="$$loops $$!"; done; \
	$(if $(PKG),$(GOTEST) -timeout 0 -failfast -count $(or $(COUNT),20) -run '$(value RUN)' $(PKG),$(MAKE) test GOTEST="$(GOTEST) -count=1")

# The dot hides the installed files from the go command and from test/lint.
clients life bench install-clients install-telegraf: export CLIENTS_DIR ?= $(CURDIR)/bin/.clients

clients: install-clients ## the examples with real collectors and drivers, while the master is killed (Java, Maven, Node, Python, Chromium, InfluxDB 1, rclone, mosquitto or micromamba)
	$(GOTEST) -count=1 -timeout 45m -parallel 4 -skip TestSiteLife ./test/clients

install-clients:
	test/clients/install

life: install-telegraf ## the README's site gets new names, burns and is rebuilt, while its first clients keep writing (root, Prometheus)
	$(AS_ROOT) $(GOTEST) -count=1 -timeout 20m -run TestSiteLife ./test/clients

install-telegraf:
	test/clients/install telegraf

# Nothing runs beside a test that depends on time. Only lint and sim share the cores, because both only compute.
check: build ## what CI runs; prints the time of each target
	$(MAKE) timed-test
	$(MAKE) -j2 timed-lint timed-sim-short
	$(MAKE) -j1 $(addprefix timed-,test-harness e2e-short race-core demo upgrade chaos)

# A variable such as RUN=, or a flag such as -short in GOFLAGS, would narrow a stage, which would then be recorded as passed.
# Make also takes variables from the environment, so NARROWING checks each one that this file reads. \x28 is a parenthesis.
READ_VARIABLES = $(filter-out MAKE%,$(sort $(shell grep -ohP '\$$\x28(value )?\K[A-Z_]+' $(MAKEFILE_LIST))))
NARROWING = $(strip $(filter-out TEST_SEED=%,$(MAKEOVERRIDES)) \
	$(foreach name,$(READ_VARIABLES),$(if $(filter environment,$(origin $(name))),$(name)=$($(name)))) \
	$(addprefix GOFLAGS=,$(filter-out -trimpath -vet=% -buildvcs=% -mod=% -modcacherw -p=%,$(GOFLAGS))))

check-all: ## check, and all slower tests; installs their tools; repeats only the stages whose inputs have changed; must pass before a release (root, Debian)
	$(if $(NARROWING),$(error check-all accepts no variable but TEST_SEED: remove $(NARROWING)))
	.ci/install all
	CI=1 .ci/stage --resume $(CURDIR)/bin/checks $(MAKE) -j1 check check-slow

check-slow: build
	$(MAKE) -j1 $(addprefix timed-,test-long e2e console doctors life)
	$(MAKE) -j1 timed-powercut timed-test-packages timed-blackouts
	$(MAKE) -j1 $(addprefix timed-,demo-pair demo-sites demo-hub faults chaos-grow chaos-pair chaos-sites chaos-hub chaos-lasting chaos-space stale)
	$(MAKE) -j1 timed-clients timed-promqltest timed-race-rest timed-sim timed-spin

# A stage inherits no flags. Otherwise "make -i" would record a failure as a pass.
timed-%:
	@MAKEFLAGS= .ci/stage $*

# AS_ROOT precedes a command that needs root. Without root the target is skipped, except in CI.
AS_ROOT = @[ "$$(id -u)" = 0 ] || { echo "$@: skipped, it needs root"; [ -z "$$CI" ]; exit; };

# The packages of the product. Those below test/ run real processes or simulations.
PRODUCT = $$($(GO) list ./... | grep -v /test/)
# Those of them that use goroutines or synchronization, in their code or their tests.
CONCURRENT = $$(git grep -lE '^\s*go |\.Go\(|"sync|httptest|AfterFunc' -- '*.go' ':!test' | xargs dirname | sort -u | sed 's|^|./|')
# Those of them whose tests -short changes. Fuzz tests only run fewer mutations; see "make fuzz".
SHORTENED = $$(git grep -lE 'testing\.Short|support/sample"' -- '*_test.go' ':!test' | xargs dirname | sort -ur | sed 's|^|./|')
# These start first, so that none of them runs alone at the end.
SLOWEST = ./node/valuealarm/hosttest ./node ./node/rollup/hosttest ./node/pipes/hosttest ./node/query/hosttest ./node/query ./vnode
# "make check" runs these under the race detector: the log, the quorum, the replicas, and whole clusters.
CORE = ./node ./vnode ./node/host ./vnode/store ./consensus ./consensus/peer ./internal/wal ./arbitrator ./mnode ./replication
# This lists the packages of the first argument that the second one lacks.
without = $$($(GO) list $(1) | grep -vxF "$$($(GO) list $(2))")

race: ## the unit tests of "make test" under the race detector, for packages with concurrency, or PACKAGES=
	CGO_ENABLED=1 $(PRECOMPILE) -race $(or $(PACKAGES),$(CONCURRENT))
	CGO_ENABLED=1 GORACE=atexit_sleep_ms=0 $(GOTEST) -race -short -timeout 30m -p 3 -skip PowerCut $(or $(PACKAGES),$(CONCURRENT))

race-core:
	$(MAKE) race PACKAGES="$(CORE)"

race-rest:
	$(MAKE) race PACKAGES="$$(echo $(call without,$(CONCURRENT),$(CORE)))"

lint: $(LINTER) lint-js ## golangci-lint, the tree's own checks, and lint-js
	$(LINTER) run ./...
	$(GOTEST) -count=1 ./test/lint

lint-js: $(JS_TOOLS) ## ESLint, TypeScript's checker and the quick tests of the console's JavaScript (Node 26 or later, npm)
	node tools/js/lint.js
	node --import ./tools/js/preload.js --test test/console/js/*.test.mjs

govulncheck: ## known vulnerabilities in the code that the two programs call (internet, or VULNDB= the URL of a copy)
	$(GO) run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(if $(VULNDB),-db $(VULNDB)) ./cmd/...

sim: ## seeded simulations of quorum and pipes, and every seed that ever failed: SEEDS= of each, from TEST_SEED
	$(GO) run ./test/sim -seeds $(or $(SEEDS),6000)
	$(GO) run ./test/sim/pipes -seeds $(or $(SEEDS),3000)

.PHONY: sim-short
sim-short:
	$(MAKE) sim SEEDS=3000

.PHONY: spin
spin: ## visit every state of a model of the quorum; each removed rule must fail there: ONLY= selects configurations (spin, gcc)
	$(GO) run ./test/spin -only '$(or $(ONLY),*)'

hunt: ## search for bugs with fresh seeds: TIME=10m, ONLY="quorum pipes rollups alarms model queries model-pipes model-sites"
	test/hunt $(or $(TIME),10m) $(ONLY)

# New inputs are shortened ten times only: Go's minute for each would be all of TIME.
fuzz: ## every fuzz test for TIME=10s, JOBS= at a time (default: one for each core); "make test" runs their seeds and a few mutations
	@grep -roE --include='*_test.go' '^func Fuzz\w+' . | sed -E 's|/[^/]*:func | |' | sort | \
		xargs -L1 -P$(or $(JOBS),$(shell nproc)) sh -c \
		'out=$$($(GO) test -run="^$$" -fuzz="^$$1$$" -parallel=1 -fuzzminimizetime=10x -fuzztime=$(or $(TIME),10s) -timeout=0 $$0 2>&1) && \
		echo "ok   $$0 $$1: $$(echo "$$out" | grep execs: | tail -1)" || { echo "FAIL $$0 $$1"; echo "$$out" | tail -40; exit 1; }'

powercut: ## cut the power of a real file system under the log, the stores and the small files (root)
	$(AS_ROOT) $(GOTEST) -count=1 -timeout 30m -run PowerCut ./internal/checkfile ./internal/wal/... ./vnode/...

.PHONY: blackouts
blackouts: export TEST_BIN := $(CURDIR)/bin
blackouts: export TMPDIR ?= $(or $(MEMORY_DIR),/tmp)
blackouts: build ## power cuts of the README's site: CUTS=5 for each of DISKS=honest|lying|reverted, SITES=1 side by side (root, Debian, FUSE)
	$(AS_ROOT) packaging/test-image && rm -rf bin/packages/blackouts && \
	COMPRESSION=gzip packaging/build bin/packages/blackouts deb $$(dpkg --print-architecture) && \
	$(GOTEST) -count=1 -v -timeout 0 ./test/packages -rig -run 'TestBlackouts/$(DISKS)' -cuts $(or $(CUTS),5) -sites $(or $(SITES),1) -parallel $(or $(SITES),1)

failovers: ## inject every fault into the master, and check the recorded cause of the failover: ROUNDS= (root)
	$(GOTEST) -count=1 -run TestCauses ./test/faults -rig -rounds $(or $(ROUNDS),1)

chaos: build ## break real processes under load; histories, rows and digests are checked: DURATION= (or ROUNDS=) (root)
	$(AS_ROOT) $(GO) run ./test/chaos $(if $(ROUNDS),-rounds $(ROUNDS),-for $(or $(DURATION),60s))

chaos-grow: build ## the same with four hosts that are added, dropped and unevenly loaded: DURATION= (else one round) (root)
	$(AS_ROOT) $(GO) run ./test/chaos -grow -writers 8 $(if $(DURATION),-for $(DURATION),-rounds $(or $(ROUNDS),1))

chaos-pair: build ## the same with two pairs that are joined by pipes, and must end equal: DURATION= (else one short round) (root)
	$(AS_ROOT) $(GO) run ./test/chaos -pair $(if $(DURATION),-for $(DURATION) -faults-per-round 10,-rounds 1 -faults-per-round 2)

chaos-hub: build ## sites behind NAT send rows and rollups to a hub, which must keep them: SITES= DURATION= (root)
	$(AS_ROOT) $(GO) run ./test/chaos -hub $(or $(SITES),3) -for $(or $(DURATION),30s)

# This test waits for mode sync under load, which hosts never reach if other work keeps stalling them.
chaos-sites: build ## the same with 2 + 2 hosts in two sites, which fail and switch over: DURATION= (else one short round) (root)
	$(AS_ROOT) $(GO) run -exec 'nice -n -10' ./test/chaos -sites -writers 8 $(if $(DURATION),-for $(DURATION) -faults-per-round 12,-rounds 1 -faults-per-round 3)

# Like chaos-sites, this test requires mode sync under load.
chaos-lasting: build ## lasting slow links, slow disks and pauses; a pair that reports OK loses a machine: DURATION= (else one round) (root, strace)
	$(AS_ROOT) $(GO) run -exec 'nice -n -10' ./test/chaos -lasting $(if $(DURATION),-for $(DURATION),-rounds $(or $(ROUNDS),1))

chaos-space: build ## the same with small disks and a KEEP of a minute; disk usage must stay constant: DURATION= (root)
	$(AS_ROOT) $(GO) run ./test/chaos -space -for $(or $(DURATION),4m)

stale: build ## plant stale reads into a copy of the programs: chaos must find them (root)
	$(AS_ROOT) $(GO) run ./test/chaos -plant=test/sim/planted/local-read.patch -fault=sleep -for=60s

faults: ## every row of docs/reference/faults.md on real programs (root)
	$(GOTEST) -count=1 -timeout 30m ./test/faults -rig -parallel 3

console: ## the web console in headless Chromium, in each state of a cluster; screenshots go to bin/screenshots: RUN= (root)
	$(GOTEST) -count=1 -timeout 20m -parallel 4 ./test/console -rig -run '$(RUN)' -screenshots $(CURDIR)/bin/screenshots

screenshot: ## regenerate the pictures of the console in docs/images (root, Chromium)
	$(MAKE) console RUN='TestHostFailure|TestTrendsOfLastNight'
	cp bin/screenshots/trends.png docs/images/console-trends.png
	cp bin/screenshots/host-down.png docs/images/console.png
	cp bin/screenshots/desktop-History.png docs/images/console-history.png

doctors: ## tnode doctor must find each mistake in a set-up (root, strace)
	$(GOTEST) -count=1 ./test/doctor -rig -parallel 4

upgrade: ## a pair and its arbitrator from the version before to this one, under load
	$(GOTEST) -count=1 -timeout 20m -parallel 3 ./test/upgrade -long

promqltest: build ## Prometheus's PromQL test suite on a real host; the same evaluations must pass as before
	cd test/promqltest && TEST_BIN=$(CURDIR)/bin $(GOTEST) -count=1 .

deb rpm image: ## packages or container images of both programs, in bin/packages: ARCHS= (default: all)
	packaging/build bin/packages $@ $(ARCHS)

release: export VERSION ?= $(shell awk '$$1 == "##" {print $$2; exit}' CHANGELOG.md)
release: ## all packages, tarballs and images, with checksums, in bin/release; reproducible: KEY= signs with an SSH key
	@case "$$VERSION" in [0-9]*) ;; *) echo "release: give the first entry of CHANGELOG.md a version"; exit 1; esac
	@[ -z "$$(git status --porcelain)" ] || { echo "release: commit or remove your changes first"; exit 1; }
	rm -rf bin/release
	packaging/build bin/release deb,rpm,tar,image
	packaging/checksums bin/release $(KEY)

# These are the packages of this module that the arbitrator links.
ARBITRATOR = $$($(GO) list -deps -f '{{if and .Module .Module.Main}}{{.ImportPath}}{{end}}' ./cmd/tarbitrator)

test-release: ## the files in bin/release, failovers with the ARM and MIPS arbitrators, and the decoders and formats on ARM (root, Podman, qemu-user-static)
	CI=1 $(GOTEST) -count=1 ./test/packages -rig -release -run 'TestArtifact|TestImage|TestEmulated'
	GOARCH=arm GOARM=6 $(GOTEST) -exec qemu-arm-static -run '^Fuzz|Format$$|Golden$$' $(ARBITRATOR)
	GOARCH=arm64 $(GOTEST) -exec qemu-aarch64-static -run '^Fuzz|Format$$|Golden$$' ./vnode/...
	GOOS=darwin GOARCH=arm64 $(GO) build $(COMPILE) ./cmd/...

install: PROGRAMS = bin
install: build ## the files of both packages; an existing configuration is kept: DESTDIR=
	packaging/stage tnode "$(PROGRAMS)" "$(DESTDIR)"
	packaging/stage tarbitrator "$(PROGRAMS)" "$(DESTDIR)"
	@echo "next, for the users and the services: systemd-sysusers && systemctl daemon-reload"

test-packages: ## install, crash, upgrade and remove the packages on three machines with systemd (root, Debian)
	$(AS_ROOT) packaging/test

MEASURE = $(GOTEST) -count=1 -v -timeout 1h

bench: build install-clients ## the figures of docs/benchmarks, within an hour; it needs an idle machine (root)
	$(GO) build -o bin/bench/ ./test/bench/...
	bin/bench/faults -rounds 3 -window 2s
	$(MEASURE) ./test/bench/faults -gateways 400 -rounds 1
	bin/bench/store -longest-for 20s
	$(MEASURE) ./test/bench/tsbs -run Measure -suites devops:100x24,devops:4000x1,tables:1000000
	$(MEASURE) ./test/bench/tsbs -run Measure -suites dashboard:20,stored:4000,collectors:10000x3000000,adhoc:400x10000
	$(MEASURE) ./test/bench/tsbs -run Measure -suites lines:4000x1 -influx /usr/bin/influxd
	$(MEASURE) ./test/bench/age -days 30,3650
	$(MEASURE) ./test/bench/age -days 1 -sensors 2000 -period 10s
	$(MEASURE) ./test/bench/features -jobs .
	bin/bench/fleet
	$(MEASURE) ./test/clients -run TestCeilings -ceilings -parallel 1
	bin/bench/plant -for 2m -sensors 100000 -backfill
	$(MAKE) -j --output-sync bench-churn bench-alarms bench-plant bench-arbitrator

# These mostly wait, and measure bytes and CPU time, so they run side by side.
bench-churn:
	$(MEASURE) ./test/bench/churn -series 1000000
bench-alarms:
	$(MEASURE) ./test/bench/alarms -window 1m
bench-plant:
	bin/bench/plant -for 3m
bench-arbitrator:
	bin/bench/arbitrator

$(LINTER): tools/go.mod go.mod
	cd tools && $(GO) build -trimpath -o bin/ github.com/golangci/golangci-lint/v2/cmd/golangci-lint
	touch $@

$(JS_TOOLS): tools/js/package.json tools/js/package-lock.json
	cd tools/js && npm ci --ignore-scripts --no-audit --no-fund

.PHONY: help build demo demo-grow demo-pair demo-sites demo-hub test e2e e2e-short test-harness check race race-core race-rest lint sim hunt fuzz powercut faults doctors upgrade failovers chaos chaos-grow chaos-pair chaos-hub chaos-sites chaos-lasting chaos-space stale bench bench-churn bench-alarms bench-plant bench-arbitrator deb rpm install test-packages
.PHONY: lint-js govulncheck image release test-release console screenshot promqltest test-long check-all check-slow stress clients install-clients life install-telegraf
