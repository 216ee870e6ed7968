# .ci/run has the checks that every change must pass. These are the long ones.
.PHONY: soak soak-build soak-upgrade soak-race soak-mutants soak-sim soak-nodesim soak-groups soak-cluster

soak: soak-build soak-upgrade soak-race soak-mutants soak-sim soak-nodesim soak-groups soak-cluster

soak-build:
	packaging/build
	GOOS=darwin GOARCH=arm64 go vet ./...

# Rolls a cluster back to the first release and forward again. Needs the git history.
soak-upgrade:
	go test -tags soak -count 1 -run TestRollbackAndUpgrade ./test/e2e

soak-race:
	go test -race -timeout 30m ./...

soak-mutants:
	go run ./test/mutate

soak-sim:
	go run ./test/sim --time 8m

soak-nodesim:
	go test -count 1 -timeout 60m ./test/nodesim -run Seeds -seeds 200
	go run ./test/sim --planted --only nodes:

soak-groups:
	go run ./test/conformance/groups
	go run ./test/chaos/groups

soak-cluster:
	go run ./test/chaos/cluster --duration 10m
