# CONTRIBUTING.md describes the targets.

# .ci/run installs a build of this version if it can.
GOLANGCI_LINT_VERSION := 2.12.2
GOLANGCI_LINT ?= go run github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v$(GOLANGCI_LINT_VERSION)

# The conformance clients are a separate module, so that they are not dependencies of the broker.
MODULES := . test/conformance/go

# The packages whose goroutines share state. soak-race covers all packages.
CONCURRENT := base/loglimit base/memlimit broker cluster/bootstrap cluster/controller \
	cluster/transport coordination consumergroup/coordinator httpserver tools/localcluster replication/partition \
	replication/raftgroup security/audit security/oauth server server/fetch server/groups \
	server/request server/sasl server/txns base/workqueue cluster/cleanerpool cluster/metaclient \
	cluster/producerids cluster/keycalls transaction/txncalls transaction/txncoord

# The tests of cluster/node that `make race` runs: whole clusters, which reach most of its
# goroutines. All of them would take as long as the other packages together.
NODE_RACE := RollingFaultsLoseNothing DivergedReplicaIsRebuilt \
	BadDiskLosesLeadershipUntilHealed IdlePartitionsSleepUntilWritten ReturningNodeFollowsMissedMoves \
	RetentionNeedsAllSettingsAndAMajorityOfClocks MetadataIsRelayed RebuildSetsReplicaAside \
	FullDiskTriggersRetention

# Slow enumerations and tests of bulk data, in which the race detector has little to find.
# `make test` runs them, and soak-race runs them with the detector.
SEQUENTIAL := EveryAPI LargestResponsesStayWithinAllocationLimit ProduceCostIsLinearInPartitions \
	AcknowledgedBatchSurvivesPowerLoss CatchUpReadsEachEntryOnce CrashAfterEveryOperationLosesNothing \
	FaultAtEveryOperationLosesNothing PendingStateMatchesLogReplay RandomFaultsLoseAndDuplicateNothing \
	FloodsHoldLimitedMemory DecompressionBombIsRejected TimestampLookupInCorruptBatches \
	TimestampLookupMatchesLinearScan FetchSessionMatchesFullFetches \
	LateRetryOnFollowerDoesNotBlockExpiredProducer \
	SilentConnectionsBlockNoLogin TenThousandMembers KeyDecisionsMatchModel \
	PowerCutAfterEveryOperationKeepsKeysExact LeaderChangeAtEveryEntryStoresEachKeyOnce \
	DeadLettersOfEachCodecAndSize OneConflictAmongManyRecordsGivesOneDeadLetter \
	CommitsBelowLowWaterMarkReuseTheirSpace OversizedMessagesAreDropped FramesOfEverySizeArriveIntact

# The same holds for the partition's tests that build a cluster and start no goroutine, because they
# step all replicas from their own.
STEPPED = $(shell awk -F '[ ()]' '/^func Test/ { name = substr($$2, 5); stepped = concurrent = 0 } \
	/[a-z]Cluster[()]/ { stepped = 1 } /go func|\.Go[()]|background[()]|open(Stack|With|Files)|synctest/ { concurrent = 1 } \
	/^}/ { if (name && stepped && !concurrent) print name "$$"; name = "" }' internal/replication/partition/*_test.go)

RACE_PACKAGES := $(addprefix ./internal/,$(CONCURRENT)) ./producer

# `make lint` runs all of go vet, so the tests need not repeat a part of it for each set of flags.
GO_TEST := go test -vet=off

# integration_tests runs the tests under directory $(1) that have the build tag, and not the others again.
integration_files = $(shell grep -rl --include='*_test.go' '^//go:build.*integration' $(1))
integration_tests = $(GO_TEST) -tags integration $(sort $(dir $(call integration_files,$(1)))) \
	-run "^($$(sed -n 's/^func \(Test[^(]*\).*/\1/p' $(call integration_files,$(1)) | paste -sd '|' -))$$"

# The faults of the short cluster chaos test. soak-chaos has all.
CI_FAULTS := kill,kill-most,kill-all,pause,isolate,one-way,restart,slow,transfer,large-packets,failed-fsync

SOAK := soak-build soak-packages soak-backup soak-upgrade soak-race soak-timing soak-mutants soak-sim \
	soak-nodesim soak-planted soak-producer soak-cleaner soak-keys soak-chaos soak-lifecycle \
	soak-transactions soak-suites soak-fuzz

.PHONY: build docs packages test lint race race-build sim tools integration-core integration test-monitoring chaos bench bench-scope soak $(SOAK)

build:
	go build -o oncemq ./cmd/oncemq

# Builds a release's archives and packages into dist/, and publishes nothing. GoReleaser reads the
# commit only if the clone has a remote, so the variables give it one.
packages:
	@test/install-tools goreleaser
	GIT_CONFIG_COUNT=1 GIT_CONFIG_KEY_0=remote.origin.url GIT_CONFIG_VALUE_0=https://github.com/oncemq/oncemq \
		goreleaser release --snapshot --clean --parallelism 1

# Tests have small heaps, and would spend a fifth of their CPU time on garbage collection.
test race sim lint: export GOGC := 400

test:
	$(GO_TEST) ./...

# Rewrites the generated parts of docs/reference. `make test` fails while they are out of date.
docs:
	UPDATE_DOCS=1 $(GO_TEST) -count 1 -run '^TestReference' \
		$(sort $(dir $(shell grep -rl --include='*_test.go' 'docgen\.Check' ./internal ./test)))

# Each checkout has its own cache, because cached findings keep their paths, and the exclusions do
# not match the paths of another checkout. A new cache starts with the analysis of the dependencies.
lint: export GOLANGCI_LINT_CACHE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/oncemq-lint$(CURDIR)
lint:
	@! gofmt -l . | sed 's/$$/: not formatted/' | grep .
	set -e; test -d "$$GOLANGCI_LINT_CACHE" || for module in $(MODULES); do \
		(cd $$module && "$(CURDIR)/.ci/seed-lint-cache" $(GOLANGCI_LINT)); done
	set -e; for module in $(MODULES); do (cd $$module && \
		go mod tidy -diff && go vet -tags integration,soak ./... && $(GOLANGCI_LINT) run ./...); done
	$(GO_TEST) ./test/lint

# By default the race detector sleeps for a second at the exit of each test binary.
race:
	@GORACE=atexit_sleep_ms=50 $(GO_TEST) -race -skip "^Test($$(echo '$(SEQUENTIAL) $(STEPPED)' | tr ' ' '|'))" \
		$(RACE_PACKAGES)
	GORACE=atexit_sleep_ms=50 $(GO_TEST) -race -run "^Test($$(echo $(NODE_RACE) | tr ' ' '|'))$$" ./internal/cluster/node

# Compiles what `make race` needs into the build cache. .ci/run does this while other tests wait.
race-build:
	@go list -race -test -export $(RACE_PACKAGES) ./internal/cluster/node >/dev/null

# `make test` runs the node simulation with shorter sequences of faults, and soak-nodesim with more
# seeds.
sim:
	go run ./test/sim
	$(GO_TEST) -timeout 30m ./test/nodesim -run 'PartialSeeds|DrillSeeds' -partial-seeds 2 -drill-seeds 2 -episodes 3

tools:
	@test/install-tools

# CI has time for one test of the console, the search. `make integration` runs the others.
SLOW_INTEGRATION := Console ConsoleSnippets ConsoleFirstRecord ConsoleLag ConsoleShowsWhereNodesDiffer \
	ConsoleExplainsWhyAClientIsDenied GeneratedClient
integration-core: tools
	@test/install-tools helm
	@$(call integration_tests,./test/e2e ./test/packaging) -skip "^Test($$(echo $(SLOW_INTEGRATION) | tr ' ' '|'))$$"
	go run ./test/conformance
	go run ./test/conformance --tools
	go run ./test/conformance/apps --only streams-eos-short

integration: tools
	@test/install-tools helm docker kubernetes node
	@$(call integration_tests,.) -timeout 30m
	go run ./test/conformance
	go run ./test/conformance --tools
	go run ./test/conformance --cluster-tools
	go run ./test/conformance --security
	go run ./test/conformance --compacted --clients franz-go,sarama,kafka-go,kcat,java
	go run ./test/conformance --keys --clients franz-go,sarama,kafka-go,kcat,java,confluent-kafka
	PATH="$${XDG_DATA_HOME:-$$HOME/.local/share}/oncemq-tools/node/bin:$$PATH" go run ./test/conformance --failover
	go run ./test/conformance --consumers
	go run ./test/conformance --transactions --clients franz-go,sarama
	go run ./test/conformance/groups
	go run ./test/chaos/groups --protocol consumer --kills 10 --nodes 3 --groups 20
	go run ./test/conformance/access
	go run ./test/conformance/transactions
	test/install-tools mariadb
	go run ./test/conformance/apps

# Needs prometheus and promtool. It does not install them, because Debian's package starts a service.
test-monitoring:
	promtool check rules packaging/monitoring/alerts.yaml
	promtool test rules test/packaging/testdata/alerts_test.yaml
	$(GO_TEST) -tags soak -count 1 -run TestPrometheus ./test/packaging

chaos: tools
	go run ./test/chaos/crash --kills 10
	go run ./test/chaos/diskfull --hold 300ms
	go run ./test/chaos/network --records 10000
	go run ./test/chaos/groups --kills 6 --nodes 3 --groups 200
	go run ./test/chaos/cluster --duration 45s --faults $(CI_FAULTS)
	go run ./test/chaos/transactions --duration 10s

# Rewrites the generated part of docs/evidence.md. Needs the git history and an idle machine.
# Without cgo, the broker is static like a release.
bench:
	CGO_ENABLED=0 go run ./test/bench/compare $(BENCH_FLAGS)

# Compares dedup.scope=topic with partition scope. Needs the git history and an idle machine.
bench-scope:
	CGO_ENABLED=0 go run ./test/bench/compare scope $(BENCH_FLAGS)

soak: integration $(SOAK)

soak-build:
	GOOS=darwin GOARCH=arm64 go vet ./...

# Needs Debian or Ubuntu, the git history, and root for buildah.
soak-packages: packages
	test/install-tools packages
	go test -tags soak -count 1 -timeout 30m -run 'TestRelease|TestImage' ./test/packaging

# Takes a stopped cluster back to release 0.1.0 and forward again, and upgrades one of release 0.3.0
# under load. Needs the git history.
soak-upgrade: tools
	go test -tags soak -count 1 -timeout 30m -run TestRollbackAndUpgrade ./test/e2e
	go run ./test/chaos/lifecycle --from 0.3.0 --steps upgrade,backup

soak-backup:
	go test -tags soak -count 1 -run TestBackupRestoresAndGrows ./test/e2e

soak-race: tools
	@test/install-tools helm docker kubernetes
	go test -race -tags integration -timeout 30m ./...

# The tag soak turns on the latency limits of the end-to-end tests. Needs an idle machine.
soak-timing: tools
	go test -tags integration,soak -count 1 -timeout 20m -skip TestRollbackAndUpgrade ./test/e2e
	go run ./test/conformance --check-timing

FUZZ_DURATION ?= 1h

soak-fuzz:
	go run ./test/fuzz --total $(FUZZ_DURATION) $(FUZZ_FLAGS)

soak-mutants:
	go run ./test/mutate

soak-sim:
	go run ./test/sim --seeds 5000
	go test -count 1 ./internal/consumergroup/consumer -run TestModel -model.seeds 3000
	go test -count 1 ./internal/storage/raftlog -run 'TestWAL|KillThenCrash' -wal.seeds 80 -nested.seeds 4
	go test -tags soak -count 1 -run MovesSurviveFaults ./internal/replication/partition

soak-nodesim:
	go test -count 1 -timeout 60m ./test/nodesim -run 'Seeds|PartialFailure' -skip 'Drill|Outage' -seeds 200 -partial-seeds 100 -episodes 3 -all-faults
	go test -count 1 -timeout 120m ./test/nodesim -run DrillEpisodes -all-features -drill-seeds 20
	go test -count 1 -timeout 60m ./test/nodesim -run DrillSeeds -drill-seeds 200 -episodes 4
	go test -count 1 -timeout 120m ./test/nodesim -run OutageEpisodes -all-features -drill-seeds 6
	go test -count 1 -timeout 60m ./test/nodesim -run OutageSeeds -drill-seeds 100 -episodes 3

soak-planted:
	go run ./test/sim --planted

# Needs the git history and an idle machine.
soak-cleaner:
	go test -tags soak -count 1 ./internal/storage/cleaner -seeds 1000
	go run ./test/bench/compare compaction --check

# Needs the git history, an idle machine and 25 GiB of disk.
soak-keys: tools
	go test -count 1 -v ./internal/replication/keyround -run ModelKeeps -model.full
	go test -count 1 ./internal/storage/keyindex -run MatchesAMap -seeds 3000
	go test -count 1 -timeout 30m ./internal/testutil/sim -run TestSeeds -sim.keys -sim.seeds 2000
	go test ./internal/replication/keyrules -run NONE -fuzz FuzzParsers -fuzztime 30s
	go test ./internal/replication/keyrules -run NONE -fuzz FuzzExtractAndRewrite -fuzztime 30s
	go test -count 1 ./internal/replication/partition -run 'KeyDecisions|KeepsKeysExact' -keys.seeds 1000
	go run ./test/chaos/cluster --keys --duration 30m
	go run ./test/chaos/cluster --spread-keys topic --duration 30m --clients none --producers 1 --partitions 1 --rate 10 \
		--faults kill,kill-most,kill-all,pause,isolate,one-way,restart,transfer
	go run ./test/bench/compare keys --check

soak-producer:
	go test -count 1 -timeout 30m ./producer -run Truthful -seeds 500 -faults 8 -parallel 8

soak-chaos: tools
	go run ./test/chaos/crash --kills 200
	go run ./test/chaos/diskfull
	go run ./test/chaos/network
	go run ./test/chaos/groups
	go run ./test/chaos/groups --nodes 3
	go run ./test/chaos/groups --protocol consumer --nodes 3 --groups 20
	go run ./test/chaos/groups --protocol consumer --groups 1 --members 10000 --kills 3
	go run ./test/chaos/cluster --duration 30m --check-timing
	go run ./test/chaos/cluster --duration 10m --secure

# Needs the git history and an idle machine.
soak-lifecycle: tools
	go run ./test/chaos/lifecycle --check-timing

TRANSACTIONS_DURATION ?= 30m

soak-transactions:
	go run ./test/chaos/transactions --duration $(TRANSACTIONS_DURATION)

# Needs cargo and a C++ compiler, with which it builds librdkafka's tests.
soak-suites: tools
	test/install-tools rapidjson
	go run ./test/conformance --transactions
