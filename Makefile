# The tiers of checks. Their steps and sizes are in the table .ci/checks, and CONTRIBUTING.md says when to run which.

.PHONY: help test lint bench check-all long speed
.NOTPARALLEL: # steps in real time need the machine to themselves

help:
	@sed -n 's/^\([a-z-]*\):.*## */\1\t/p' Makefile | expand -t 12
	@echo 'AREA=cluster or AREA=cluster/race runs a part of a tier, and SEED=n repeats a run. .ci/check --list shows all steps.'

test:      ## the quick tests of the root module, with fixed seeds
	go test ./...

lint:      ## golangci-lint (with go vet and staticcheck) and ESLint, at the versions of CI
	.ci/lint
	.ci/eslint/run

bench:     ## the benchmarks of the root module
	go test -run '^$$' -bench . -benchmem ./...

check-all: ## every case of every test, and every kind of fault once, with fresh seeds; at most 75 minutes; needs root
	.ci/check --tier check-all $(AREA)

long:      ## more combinations, large sizes, planted bugs, older releases and other platforms; needs root and 14 GB of disk
	.ci/check --tier long $(AREA)

speed:     ## the checks against regressions of speed; needs root and an idle machine
	.ci/check --tier speed $(AREA)
