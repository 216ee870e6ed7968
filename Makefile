# CONTRIBUTING.md describes the targets.

# .ci/run installs a build of this version if it can.
GOLANGCI_LINT_VERSION := 2.12.2
GOLANGCI_LINT ?= go run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_LINT_VERSION)

# The conformance clients are a separate module, so that they are not dependencies of the broker.
MODULES := . test/conformance/go

# The packages whose goroutines share state. soak-race covers all packages.
CONCURRENT := ./producer $(addprefix ./internal/,base/loglimit base/memlimit base/workqueue \
	checklist/collect cluster/... consumergroup/coordinator consumergroup/letterindex consumergroup/sharecalls \
	coordination httplimit httpserver/... mirror \
	replication/catchup replication/partition replication/raftgroup security/audit security/oauth server/... \
	storage/offlinelog storage/raftlog tools/localcluster transaction/txncalls transaction/txncoord)

# golangci-lint runs all analyzers of go vet, so the tests need not repeat a part of it for each set of flags.
GO_TEST = go test -vet=off
FULL_TEST = $(GO_TEST) -tags integration
SOAK_TEST = $(GO_TEST) -tags integration,soak -count 1

# tests_with returns the packages that have a test file which matches the regular expression $(1).
tests_with = $(sort $(dir $(shell grep -rlE --include='*_test.go' '$(1)' .)))

# Runs a command with the Node.js that test/install-tools has installed.
WITH_NODE = PATH="$${XDG_DATA_HOME:-$$HOME/.local/share}/oncemq-tools/node/bin:$$PATH"

# Maven only copies dependencies, and ends before the optimizing compiler would pay off.
export MAVEN_OPTS += -XX:TieredStopAtLevel=1 -XX:+UseSerialGC

# The faults of the short cluster chaos test. soak-chaos has all.
CI_FAULTS := kill,kill-most,kill-all,pause,isolate,one-way,restart,slow,transfer,large-packets,failed-fsync

SOAK := soak-build soak-cache soak-containers soak-packages soak-machines soak-backup soak-upgrade soak-race soak-timing soak-mutants soak-sim \
	soak-nodesim soak-planted soak-producer soak-cleaner soak-keys soak-chaos soak-lifecycle \
	soak-transactions soak-share-groups soak-ledger soak-filesystems soak-suites soak-fuzz

.PHONY: build docs packages check test lint race sim tools all-tools integration conformance \
	conformance-clients conformance-faults chaos test-monitoring stress bench bench-loads bench-scope soak $(SOAK)

build:
	go build -o oncemq ./cmd/oncemq

# Publishes nothing. GoReleaser reads the commit only if the clone has a remote, so the variables
# give it one.
RELEASE = GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=remote.origin.url GIT_CONFIG_VALUE_0=https://github.com/oncemq/oncemq \
	goreleaser release --snapshot --clean --parallelism 1

# Builds a release's archives and packages into dist/.
packages:
	@test/install-tools goreleaser
	$(RELEASE)

# Tests have small heaps, and would spend a fifth of their CPU time on garbage collection.
test race integration sim lint: export GOGC := 400

# What to run before a commit.
check: lint test
	go run ./test/chaos/cluster --duration 20s --clients none --faults kill,kill-all,isolate,transfer

test:
	$(GO_TEST) ./...

# Rewrites the generated parts of docs/reference. CI fails while they are out of date.
docs:
	UPDATE_DOCS=1 $(FULL_TEST) -count 1 -run '^TestReference' $(call tests_with,docgen\.Check)

# Each checkout has its own cache, because cached findings keep their paths, and the exclusions do
# not match the paths of another checkout.
lint: export GOLANGCI_LINT_CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/oncemq-lint$(CURDIR)
lint:
	@! gofmt -l . | sed 's/$$/: not formatted/' | grep .
	set -e; for module in $(MODULES); do (cd $$module && \
		go mod tidy -diff && $(GOLANGCI_LINT) run ./...); done
	test/lint/scripts/check
	$(FULL_TEST) -count 1 ./test/lint

# By default the race detector sleeps for a second at the exit of each test binary.
race: export GORACE := atexit_sleep_ms=50
race:
	$(GO_TEST) -race $(CONCURRENT)
	$(FULL_TEST) -race ./internal/broker

# soak-sim and soak-nodesim run more seeds. DefaultSeeds limits the time of each ten seeds, and runs
# alone so that its cached result does not depend on the files that the other tests read.
sim:
	$(FULL_TEST) -timeout 0 ./test/sim -run DefaultSeeds
	$(FULL_TEST) ./test/sim -skip DefaultSeeds
	$(FULL_TEST) -timeout 45m ./test/nodesim
	$(FULL_TEST) -timeout 45m ./test/nodesim -run 'PartialSeeds|DrillSeeds' -partial-seeds 2 -drill-seeds 2 -episodes 3

tools:
	@test/install-tools

all-tools: tools
	@test/install-tools helm node postgres prometheus python shellcheck

# Runs the tests that the tag adds or enlarges, except those of `make sim` and `make lint`.
integration: all-tools
	go run ./test/integration --except test/sim,test/nodesim,test/lint
	go run ./test/conformance/apps --only migration

# The suites mostly wait for clients and timeouts, so .ci/run makes these two halves side by side.
conformance: conformance-clients conformance-faults

conformance-clients: all-tools
	go run ./test/conformance
	go run ./test/conformance --tools
	go run ./test/conformance --cluster-tools
	go run ./test/conformance --security
	go run ./test/conformance --compacted --clients franz-go,sarama,kafka-go,kcat,java
	go run ./test/conformance --keys --clients franz-go,sarama,kafka-go,kcat,java,confluent-kafka
	go run ./test/conformance --mirror --clients franz-go,sarama,kafka-go,kcat,java,confluent-kafka
	go run ./test/conformance --transactions --clients franz-go,sarama
	go run ./test/conformance/groups

conformance-faults: all-tools
	$(WITH_NODE) go run ./test/conformance --failover
	go run ./test/conformance --retries
	$(WITH_NODE) go run ./test/conformance --conflicts
	go run ./test/conformance --consumers
	go run ./test/conformance --shares --clients java,franz-go
	go run ./test/conformance/apps --only streams-eos-short

test-monitoring: all-tools
	promtool check rules packaging/monitoring/alerts.yaml
	promtool test rules test/packaging/testdata/alerts_test.yaml
	$(SOAK_TEST) -run TestPrometheus ./test/packaging

chaos: tools
	@test/install-tools postgres python
	go run ./test/chaos/single --fault kill --kills 10
	go run ./test/chaos/single --fault full-disk --hold 300ms
	go run ./test/chaos/single --fault network --records 10000
	go run ./test/chaos/groups --kills 6 --nodes 3 --groups 200
	go run ./test/chaos/groups --protocol consumer --kills 10 --nodes 3 --groups 20
	go run ./test/chaos/cluster --duration 45s --faults $(CI_FAULTS)
	go run ./test/chaos/transactions --duration 10s
	go run ./test/chaos/sharegroups --duration 20s
	go run ./test/chaos/ledger --duration 40s

# The changes since BASE, with those that are not committed, decide what `make stress` tests. A file
# belongs to the nearest package above it. Test data and the conformance clients are no packages.
BASE ?= $(shell git merge-base HEAD origin/main 2>/dev/null || git merge-base HEAD main)
changed_files = $(shell (git diff --name-only $(BASE); git ls-files --others --exclude-standard) | \
	sed -e 's|/testdata/.*|/|' -e 's|^test/conformance/go/.*|test/conformance/|')
package_of = $(if $(wildcard $(1)*.go),./$(1),$(if $(filter ./,$(1)),,$(call package_of,$(dir $(1:/=)))))
PACKAGES ?= $(sort $(foreach file,$(changed_files),$(call package_of,$(dir $(file)))))
COUNT ?= 10

import_paths = $(if $(strip $(1)),$(shell go list -e -tags integration $(1)))
stressed = $(call import_paths,$(PACKAGES))
stressed_race = $(filter $(call import_paths,$(CONCURRENT)),$(stressed))
stressed_programs = $(strip $(foreach target,conformance chaos,$(if $(findstring /test/$(target),$(stressed)),$(target))))
STRESS_TEST = GOGC=400 test/stress $(GO_TEST) -timeout $(COUNT)h -count $(COUNT)

# Runs tests COUNT times on overloaded CPUs: at their full size, and with the race detector where
# `make race` uses it. The default seeds of the simulator do not depend on time.
stress: all-tools
	@$(if $(filter file,$(origin PACKAGES)),echo 'testing the packages that have changed since $(BASE)')
	@$(if $(stressed),,$(error no package has changed since $(BASE): set BASE or PACKAGES))
	$(STRESS_TEST) -tags integration -skip DefaultSeeds $(stressed)
	$(if $(stressed_race),$(STRESS_TEST) -race $(stressed_race))
	$(if $(filter %/internal/broker,$(stressed)),$(STRESS_TEST) -race -tags integration ./internal/broker)
	$(if $(stressed_programs),for i in $$(seq $(COUNT)); do test/stress $(MAKE) $(stressed_programs) || exit; done)

# Rewrites the generated part of docs/evidence.md. Needs a JDK, Maven, the git history and an idle machine.
# Without cgo, the broker is static like a release.
bench:
	CGO_ENABLED=0 go run ./test/bench/compare $(BENCH_FLAGS)

# Rewrites only the figures of the loads on one and three nodes. It needs the same as bench.
bench-loads:
	CGO_ENABLED=0 go run ./test/bench/compare --only one,three,tls --subjects oncemq,kafka --duration 2s --warmup 40s $(BENCH_FLAGS)

# Compares dedup.scope=topic with partition scope. Needs an idle machine.
bench-scope:
	CGO_ENABLED=0 go run ./test/bench/compare scope $(BENCH_FLAGS)

soak: $(SOAK)

soak-build:
	GOOS=darwin GOARCH=arm64 go vet -tags integration ./...

# Breaks the broker in a copy of the module, and requires Go to run a cached end-to-end test again.
soak-cache:
	$(SOAK_TEST) ./internal/testutil/testcache

# Needs root on Debian or Ubuntu, and starts its own Docker daemon.
soak-containers: all-tools
	@test/install-tools docker kubernetes
	$(GO_TEST) -tags containers -count 1 -timeout 30m ./test/containers

# Needs Debian or Ubuntu, the git history, and root for buildah.
soak-packages: packages
	test/install-tools packages
	$(SOAK_TEST) -timeout 30m -run 'TestRelease|TestImage' ./test/packaging

# Needs root on Debian for amd64. Builds the packages only for that platform, into dist/machines.
soak-machines:
	@test/install-tools goreleaser machines postgres
	sed -e 's/goos: .*/goos: [linux]/' -e 's/goarch: .*/goarch: [amd64]/' -e '$$a dist: dist/machines' \
		.goreleaser.yaml | $(RELEASE) --skip archive --config -
	$(SOAK_TEST) -timeout 3h -v ./test/machines

# The end-to-end tests that build earlier releases.
RELEASE_TESTS := TestRollbackAndUpgrade|TestDefaultsOfFifthRelease|TestUpgradeOfSecuredCluster

# Rolls a cluster from the last release and back under load. Needs the git history.
soak-upgrade: tools
	$(SOAK_TEST) -timeout 30m -run '$(RELEASE_TESTS)' ./test/e2e
	go run ./test/chaos/lifecycle --steps upgrade,rollback,backup

soak-backup:
	$(SOAK_TEST) -run TestBackupRestoresAndGrows ./test/e2e

soak-race: all-tools
	$(FULL_TEST) -race -timeout 60m -skip DefaultSeeds ./...

# The tag soak turns on the latency limits of the end-to-end tests. Needs an idle machine.
soak-timing: all-tools
	$(SOAK_TEST) -timeout 20m -skip '$(RELEASE_TESTS)' ./test/e2e
	go run ./test/conformance --check-timing

FUZZ_DURATION ?= 1h

soak-fuzz:
	go run ./test/fuzz --total $(FUZZ_DURATION) $(FUZZ_FLAGS)

soak-mutants:
	go run ./test/mutate

soak-sim:
	go run ./test/sim --seeds 5000
	$(SOAK_TEST) ./internal/consumergroup/consumer -run TestModel -model.seeds 3000
	$(SOAK_TEST) ./internal/storage/raftlog -run 'TestWAL|KillThenCrash' -wal.seeds 80 -nested.seeds 4
	$(SOAK_TEST) ./internal/storage/raftlog -run EveryWriteMeetsEveryFault -sweep.stride 1
	$(SOAK_TEST) -run MovesSurviveFaults ./internal/replication/raftgroup

soak-nodesim:
	$(SOAK_TEST) -timeout 60m ./test/nodesim -run 'Seeds|PartialFailure' -skip 'Drill|Outage|Mirror|Share|Takeover' -seeds 200 -partial-seeds 100 -episodes 3 -all-faults
	$(SOAK_TEST) -timeout 120m ./test/nodesim -run DrillEpisodes -all-features -drill-seeds 20
	$(SOAK_TEST) -timeout 60m ./test/nodesim -run DrillSeeds -drill-seeds 200 -episodes 4
	$(SOAK_TEST) -timeout 120m ./test/nodesim -run OutageEpisodes -all-features -drill-seeds 6
	$(SOAK_TEST) -timeout 60m ./test/nodesim -run OutageSeeds -drill-seeds 100 -episodes 3
	$(SOAK_TEST) -timeout 120m ./test/nodesim -run TestMirror -all-features -drill-seeds 10 -episodes 3
	$(SOAK_TEST) -timeout 120m ./test/nodesim -run TestShare -all-features -drill-seeds 10 -episodes 3
	$(SOAK_TEST) -timeout 120m ./test/nodesim -run 'TakeoverEpisodes|TakeoverCutovers' -all-features -drill-seeds 5
	$(SOAK_TEST) -timeout 60m ./test/nodesim -run TakeoverSeeds -drill-seeds 100
	$(SOAK_TEST) -timeout 60m ./test/nodesim -run TestYears -months 24 -v

soak-planted:
	go run ./test/sim --planted

# Needs an idle machine.
soak-cleaner:
	$(SOAK_TEST) ./internal/storage/cleaner -seeds 1000
	go run ./test/bench/compare compaction --check

# Needs the git history, an idle machine and 25 GiB of disk.
soak-keys: tools
	$(SOAK_TEST) -timeout 60m -v ./internal/replication/keyround -run ModelKeeps -model.full
	$(SOAK_TEST) ./internal/storage/keyindex -run MatchesAMap -seeds 3000
	$(SOAK_TEST) -timeout 30m ./internal/testutil/sim -run TestSeeds -sim.keys -sim.seeds 2000
	go test ./internal/replication/keyrules -run NONE -fuzz FuzzParsers -fuzztime 30s
	go test ./internal/replication/keyrules -run NONE -fuzz FuzzExtractAndRewrite -fuzztime 30s
	$(SOAK_TEST) ./internal/replication/partition -run 'KeyDecisions|KeepsKeysExact' -keys.seeds 1000
	go run ./test/chaos/cluster --keys --duration 30m
	for variant in together spread 'spread --dead-letter-conflicts'; do \
		go run ./test/chaos/cluster --spread-keys topic --placement $$variant --duration 30m \
			--clients none --producers 1 --partitions 1 --rate 10 \
			--faults kill,kill-most,kill-all,pause,isolate,one-way,restart,transfer || exit; \
	done
	go run ./test/chaos/lifecycle --steps upgrade,finalize
	go run ./test/bench/compare keys --check

soak-producer:
	$(SOAK_TEST) -timeout 30m ./producer -run Truthful -seeds 500 -faults 8 -parallel 8

soak-chaos: all-tools
	go run ./test/chaos/single --fault kill --kills 200
	go run ./test/chaos/single --fault full-disk
	go run ./test/chaos/single --fault network
	go run ./test/chaos/groups
	go run ./test/chaos/groups --nodes 3
	go run ./test/chaos/groups --protocol consumer --nodes 3 --groups 20
	go run ./test/chaos/groups --protocol consumer --groups 1 --members 10000 --kills 3
	go run ./test/chaos/cluster --duration 30m --check-timing
	go run ./test/chaos/cluster --duration 10m --secure
	$(SOAK_TEST) -timeout 60m ./test/e2e -run TestOutboxUnderFaults -outbox-rounds 30

# Needs the git history and an idle machine.
soak-lifecycle: tools
	go run ./test/chaos/lifecycle --check-timing

TRANSACTIONS_DURATION ?= 30m

soak-transactions:
	go run ./test/chaos/transactions --duration $(TRANSACTIONS_DURATION)

SHARE_GROUPS_DURATION ?= 30m

# Needs Linux with user namespaces. The second command runs the same check against Apache Kafka.
soak-share-groups: all-tools
	go run ./test/chaos/sharegroups --duration $(SHARE_GROUPS_DURATION)
	$(SOAK_TEST) -v ./internal/tools/verify -run WithoutTheLock
	go run ./test/conformance --shares --all

LEDGER_DURATION ?= 30m

# Each of the first three commands removes a safeguard, and requires the checker to notice.
soak-ledger:
	@test/install-tools postgres python
	go run ./test/chaos/ledger --without resend
	go run ./test/chaos/ledger --without keys
	go run ./test/chaos/ledger --without constraint
	go run ./test/chaos/ledger --duration $(LEDGER_DURATION) --losses 5

# Needs Linux and root. The first command plants a bug, and requires the checker to find it.
soak-filesystems:
	@test/install-tools filesystems
	go run ./test/chaos/filesystems --planted
	go run ./test/chaos/filesystems

# Needs cargo and a C++ compiler, with which it builds librdkafka's tests. The last three commands
# check that Apache Kafka still gives the responses with which the tests compare OnceMQ.
soak-suites: all-tools
	test/install-tools rapidjson mariadb
	go run ./test/conformance --transactions
	$(WITH_NODE) go run ./test/conformance --failover --all
	$(WITH_NODE) go run ./test/conformance --retries --all
	go run ./test/conformance --mirror
	go run ./test/conformance/apps
	go run ./test/conformance/access
	go run ./test/conformance/transactions
	go run ./test/conformance/shares
