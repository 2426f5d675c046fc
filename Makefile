# Needs git, make and Python 3.11 or newer. `make help` lists the targets.
PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/$(if $(filter Windows_NT,$(OS)),Scripts,bin)
STAMP  := $(VENV)/.synced
# uv searches HOME for its own Pythons and fails if HOME is unreadable, so it is given an empty directory.
UV     := UV_PYTHON_DOWNLOADS=never UV_PYTHON_INSTALL_DIR=$(VENV)/none
SYNC   := $(UV) UV_PROJECT_ENVIRONMENT=$(VENV) $(BIN)/uv sync --quiet --no-cache --frozen --extra all
CODE   := common client services coordinator broker cli tests scripts examples deploy
# Slow tests are adjacent, so without worksteal they would all go to one worker.
PYTEST := $(BIN)/pytest -n auto --dist worksteal -q
list    = awk -F':.*\#\# ' '/^$(2)[a-z-]+:.*\#\# / { sub(/^$(2)/, "", $$1); printf "  %-19s %s\n", $$1, $$2 }' $(1)
# Otherwise every worker and child process compiles the tests again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: setup help demo console test test-all check fmt docs protos picture bench trial sim connectors kafka-tools kubernetes \
	test-nightly test-sdk test-postgres test-django test-bucket clean

setup: $(STAMP) ## Create .venv/ with all dependencies

# uv is installed into the virtual environment, so nothing has to be installed by hand.
$(BIN)/uv:
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "Streamkeep needs python >= 3.11; set PYTHON=/path/to/python3.11"; exit 1; }
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV) || { rm -rf $(VENV); echo "python's venv module is missing: install it (Debian: apt install python3-venv) or set PYTHON="; exit 1; }
	@test -x $@ || $(BIN)/python -m pip install --quiet --no-cache-dir --disable-pip-version-check 'uv>=0.9'

$(STAMP): pyproject.toml uv.lock | $(BIN)/uv
	@echo "installing the dependencies into $(VENV)/ (once; this can take a minute)" >&2
	@$(SYNC) --compile-bytecode
	@$(BIN)/python -m compileall -q protos common client services coordinator broker cli
	@touch $@

help: ## Show this list
	@printf 'Targets:\n'; $(call list,Makefile scripts/release.mk)
	@printf '\nmake bench ONLY=...\n'; $(call list,tests/bench/benchmarks.mk,bench-)
	@printf '\nmake trial NAME=...\n'; $(call list,tests/trials.mk)

demo: setup ## Stream a month of flights through a cluster while a broker is killed
	@$(BIN)/streamctl demo

console: setup ## Open the web console on a temporary cluster with flights flowing
	@$(BIN)/streamctl demo --console

test: setup ## Run the quick suite: unit tests, and a failover in a real cluster
	$(PYTEST) --suite quick

test-all: test ## Also run the slow suites: simulations and clusters of real processes
	$(PYTEST) --suite static
	$(PYTEST) --suite slow
	$(PYTEST) --suite simulations

test-nightly: setup ## Run only the slowest tests of those suites, which CI's plain run leaves out
	$(PYTEST) --nightly only

test-sdk: setup ## Run the SDK's tests that need no server, as on macOS and Windows
	$(PYTEST) -m 'not process' $(addprefix tests/unit/sdk/,admin blocking client consumer producer records)

check: setup ## Check formatting, lint, types, import rules and generated stubs
	$(BIN)/ruff format --check $(CODE)
	$(BIN)/ruff check $(CODE)
	$(BIN)/mypy
	$(BIN)/python scripts/check_platforms.py
	$(BIN)/lint-imports
	$(BIN)/python scripts/protos.py --check

fmt: setup ## Format the code and apply lint fixes
	$(BIN)/ruff format $(CODE)
	$(BIN)/ruff check --fix $(CODE)

docs: setup ## Regenerate the reference pages
	$(BIN)/python scripts/settings_doc.py
	$(BIN)/python scripts/streamctl_doc.py
	$(BIN)/python scripts/sdk_doc.py
	$(BIN)/python scripts/streams_doc.py
	$(BIN)/python scripts/connect_doc.py
	$(BIN)/python scripts/tables_doc.py
	$(BIN)/python scripts/kafka_doc.py
	$(BIN)/python scripts/findings_doc.py
	$(BIN)/python scripts/state_diagram.py
	$(BIN)/python scripts/prometheus_rule.py
	$(BIN)/python scripts/helm_chart.py

protos: setup ## Regenerate the protobuf stubs
	$(BIN)/python scripts/protos.py

picture: setup ## Regenerate README's pictures; needs Chromium
	$(BIN)/python scripts/demo_picture.py
	$(BIN)/python scripts/console_pictures.py

# For other targets, ONLY can be a test's id, whose colons would break this rule.
bench: bench-$(or $(subst :,,$(ONLY)),kafka) ## Run a benchmark (ONLY); by default, records and transactions beside Kafka

trial: $(NAME) ## Run a long trial (NAME)
	@test -n "$(NAME)" || { echo 'usage: make trial NAME=...; `make help` lists the names'; exit 2; }

# WORLD is quorum, replication, groups, classic, transactions, kafka-transactions, programs, queues, queue-programs,
# mirroring, backups, registry, restores, tiers, retention, months or full-disks. Without it, the worlds share the seeds.
sim: setup ## Simulate clusters under faults (WORLD, SEEDS, FROM), or replay one SEED
	@$(BIN)/python -m tests.simulator $(if $(WORLD),--world $(WORLD)) $(if $(SEED),--seed $(SEED),--seeds $(or $(SEEDS),200) --from $(or $(FROM),0))

# Everything runs on the newest supported PostgreSQL, and then the source's tests run on the oldest.
connectors: setup ## Test the connectors against real databases and S3 servers; needs micromamba (ONLY)
	tests/connectors/servers.sh
	tests/connectors/servers.sh mysql
	$(BIN)/pytest -q tests/connectors/$(ONLY)
ifeq ($(filter-out postgres,$(ONLY)),)
	POSTGRES_BIN=.servers/postgresql-oldest/bin WRITE_SECONDS=7 $(BIN)/pytest -q -n 2 --dist worksteal tests/connectors/postgres \
		--ignore tests/connectors/postgres/test_failover.py --ignore tests/connectors/postgres/test_every_await.py
endif

# With a short load. `make connectors` adds failover, the S3 sink and kills at every await.
POSTGRES_TESTS := $(patsubst %,tests/connectors/postgres/test_%.py,kills rows types snapshots slots advice drift verify migrations) \
	tests/connectors/sql/test_null_and_quoted_keys.py tests/connectors/test_best_sellers.py tests/connectors/test_streams_defaults.py
test-postgres: setup ## Run most tests of the PostgreSQL connectors; needs micromamba
	tests/connectors/servers.sh postgresql
	WRITE_SECONDS=7 $(BIN)/pytest -n 2 --dist worksteal -q $(POSTGRES_TESTS)

test-django: setup ## Test the backend for django.tasks on a Python that Django 6 supports; needs micromamba
	tests/connectors/servers.sh postgresql
	tests/support/django.sh
	.servers/django/bin/pytest -n 2 --dist worksteal -q tests/connectors/test_django.py tests/integration/frameworks/test_django_tasks.py \
		tests/integration/frameworks/test_frozen_clocks.py tests/connectors/test_django_results.py tests/connectors/test_django_outbox.py

test-bucket: setup ## Check the bucket contract on MinIO; needs micromamba
	tests/connectors/servers.sh
	$(BIN)/pytest -q tests/connectors/bucket

kafka-tools: setup ## Run Kafka's tools, kcat and frameworks against the Kafka protocol; needs Java and Maven
	tests/ecosystem/install.sh
	$(PYTEST) tests/ecosystem

# Without KUBECONFIG it creates a cluster, which needs root, Debian 12, cgroup v1 and micromamba.
# TRIALS is all or a comma-separated list. STRICT=1 fails if a stall exceeds its limit.
kubernetes: setup ## Test the manifests and the chart on Kubernetes (TRIALS, STRICT, KUBECONFIG)
	@$(BIN)/python -m tests.trials.kubernetes

clean: ## Remove .venv/ and all caches
	rm -rf $(VENV) .bench .jars dist site tests/trials/interop/go/streamkeepv1 tests/trials/interop/node/node_modules tests/trials/gateway/node/node_modules tests/ecosystem/trial/node/node_modules .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

include scripts/release.mk tests/bench/benchmarks.mk tests/trials.mk
