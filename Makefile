.PHONY: compose test portable full licenses lint vulncheck cross oracle race fuzz e2e faults bench soak long build release kubernetes kubernetes-bench

# Go finds the commit itself in a clone, but not in a linked work tree.
COMMIT ?= $(shell git describe --always --dirty --abbrev=12 --exclude '*' 2>/dev/null)
E2E = $(filter-out %/soak,$(shell go list -tags e2e ./e2e/...))

# -s -w drops the debug information, which is a quarter of the binary. VERSION, if set, replaces the number.
# The tags drop the debug pages of gRPC and the man page generator, which the sidecar does not use.
build: ; CGO_ENABLED=0 go build -trimpath -tags grpcnotrace,urfave_cli_no_docs -ldflags '-s -w -X main.version=$(VERSION) -X main.revision=$(COMMIT)' -o bin/offset-sidecar ./cmd/offset-sidecar
# The notices for the archives and the image.
licenses: ; rm -rf bin/licenses && .ci/licenses bin/licenses
# Builds the archives and the Helm chart in dist/, and publishes nothing. Needs goreleaser and helm.
release:
	rm -f bin/offset-sidecar-*.tgz
	goreleaser release --clean $(if $(shell git tag --points-at HEAD),--skip=publish,--snapshot)
	mv bin/offset-sidecar-*.tgz dist/
test:  ; go test ./...
portable: ; .ci/portable
full:  ; .ci/full
lint:  ; .ci/lint
# Needs the network, for the Go vulnerability database.
vulncheck: ; go run golang.org/x/vuln/cmd/govulncheck@v1.11.0 $(VULNCHECK) ./...
cross: ; .ci/cross
oracle: ; go run ./e2e/oracle $(ORACLE)
race:  ; e2e/setup && go test -tags full -race -count 1 -timeout 2h ./...
fuzz:  ; .ci/fuzz 600
e2e:   ; e2e/setup all && go test -tags e2e -count 1 -p 1 -timeout 1h -v $(E2E)
kubernetes: ; go test -tags kubernetes,long -count 1 -timeout 2h -v ./e2e/kubernetes
kubernetes-bench: ; go test -tags kubernetes,long -short -run '^$$' -bench . -benchtime 5x -timeout 5h -v ./e2e/kubernetes
compose: ; e2e/compose/run
# An hour of faults, with a new seed each time. To repeat a run: make soak TEST_SEED=N SOAK_TIME=10m
soak:  ; e2e/setup && TEST_SEED=$(or $(TEST_SEED),$(shell date +%s)) SOAK_TIME=$(or $(SOAK_TIME),1h) go test -tags e2e -count 1 -timeout 0 -v ./e2e/soak
long:
	e2e/setup all
	E2E_LONG=1 go test -tags e2e -count 1 -p 1 -timeout 3h -v $(E2E)
	E2E_LONG=1 go test -tags full -count 1 -timeout 3h -run Simulation ./coordinator/ownership
faults:
	STORE_FILLS=20 go test -tags full -count 1 -run FullDisk ./replicate/store
	E2E_LONG=1 go test -tags full -count 1 -p 1 -timeout 1h -run 'Chaos|LeadershipTransfer|Handover|Hundred|FailoversKeep' ./replicate ./coordinator ./coordinator/ownership/mirror ./coordinator/ownership/router
	E2E_LONG=1 go test -tags e2e -count 1 -p 1 -timeout 3h -v -run 'Killed|Stopped|AskedToStop|Rolling|Rollout|History|Kills|Partitions|Addresses|Wiped|NothingAck|Clocks|Fleet' ./e2e/...
bench: ; go run ./e2e/bench $(BENCH)
