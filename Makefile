# Everything runs inside .venv; `constraints.txt` pins what was tested.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
NODE_CLIENT := @kubernetes/client-node@2.0.3
# Google's CEL evaluator, a peer in the tests. It has no build for Python 3.15, so it gets an environment of its own.
CEL_PEER := cel-expr-python==0.1.4
# Biome formats and lints the dashboard's JavaScript. Only `make lint` installs it.
BIOME_VERSION := 2.6.13
BIOME_DIR := $(VENV)/biome-$(BIOME_VERSION)
BIOME := $(BIOME_DIR)/node_modules/.bin/biome
# Python compiles the modules that are imported, which are a small part of those that pip would compile.
INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile -c constraints.txt
EXPLAIN = { echo 'If orjson could not be installed: its wheel for Python 3.15 needs glibc 2.39, as in Debian 13 and Ubuntu 24.04.' \
  'Older systems build it, so install a C compiler and the latest Rust (https://rustup.rs), and try again.' >&2; exit 1; }
# Fails with a sentence unless the command $(1) is Python 3.15 or newer. The check runs on every Python, and without one.
require_python = $(1) -c 'import sys; sys.exit(sys.version_info < (3, 15))' 2>/dev/null || { \
  echo 'kvcluster needs Python 3.15 or newer, which $(1) is not: get it from python.org or with `uv python install 3.15`,' \
  'and run `$(strip make $(2) $(MAKECMDGOALS)) PYTHON=python3.15`.' >&2; exit 1; }
CHECK_NODE := $(BIN)/python -m tools.host_node
BINARIES := $(wildcard tools/binaries/*.py tools/binaries/*.txt)
TOOLS := build/packaging/bin
# .ci/run sets CI_ARGS, so that a skipped test fails. ARGS is for the user.
PYTEST = PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m pytest $(CI_ARGS)
# Each target installs only what it needs, and records that in one of these files.
PROJECT_STAMP := $(VENV)/.installed-project
RUN_STAMP := $(VENV)/.installed
TEST_STAMP := $(VENV)/.installed-test
INTEGRATION_STAMP := $(VENV)/.installed-integration
LINT_STAMP := $(VENV)/.installed-lint

# Python keeps its bytecode, whatever the shell says: tests start hundreds of Python processes.
unexport PYTHONDONTWRITEBYTECODE

# Two runs of pip must not change one environment at the same time.
.NOTPARALLEL:

# Every target is in one of these groups. `make help` shows them in this order.
DAILY_TARGETS := up check test integration lint docs
TEST_TARGETS := slow third-party test-core test-fast real-images repeat
SEARCH_TARGETS := sim torture fuzz mutants
COMPARE_TARGETS := differential decisions conformance bench
GENERATE_TARGETS := reference kinds proto compatibility constraints pictures explore-recordings load-recordings
OTHER_TARGETS := lint-javascript demo fast dist clean help

.PHONY: $(DAILY_TARGETS) $(TEST_TARGETS) $(SEARCH_TARGETS) $(COMPARE_TARGETS) $(GENERATE_TARGETS) $(OTHER_TARGETS)

# Prints the heading $(1), and the targets $(2) with the comments of their rules.
define show_targets
echo '$(1):'; for target in $(2); do \
  awk -F':.*## ' -v target=$$target '$$1 == target {printf "  make %-19s %s\n", $$1, $$2}' $(MAKEFILE_LIST); \
done; echo
endef

help:  ## Show the targets
	@$(call show_targets,Every day,$(DAILY_TARGETS))
	@$(call show_targets,More tests,$(TEST_TARGETS))
	@$(call show_targets,Search for bugs,$(SEARCH_TARGETS))
	@$(call show_targets,Compare with etcd and Kubernetes,$(COMPARE_TARGETS))
	@$(call show_targets,Regenerate files,$(GENERATE_TARGETS))
	@$(call show_targets,Other,$(OTHER_TARGETS))

.PHONY: .check-python .check-venv

.check-python:
	@$(call require_python,$(PYTHON))

# An environment keeps the Python with which it was created, whatever PYTHON says.
.check-venv:
	@test ! -e $(BIN)/python -a ! -e $(BIN)/pip || $(call require_python,$(BIN)/python,clean && make)

# pip, not python: an environment that was made without the package python3-venv has no pip, and this completes it.
$(BIN)/pip: | .check-venv
	@$(call require_python,$(PYTHON))
	$(PYTHON) -m venv $(VENV)

$(PROJECT_STAMP): pyproject.toml constraints.txt | $(BIN)/pip
	@echo 'Installing this project into $(VENV). This happens once, and takes about a minute.'
	@$(INSTALL) -e . || $(EXPLAIN)
	@touch $@

$(RUN_STAMP): $(PROJECT_STAMP) $(BINARIES)
	@$(BIN)/python tools/binaries kubectl etcdctl || true  # the cluster works without them
	@touch $@

# pip uses one core. Meanwhile, compileall uses a second core. Otherwise each of the first processes would compile our packages.
$(TEST_STAMP): $(PROJECT_STAMP) $(BINARIES)
	@echo 'Installing pytest, and the clients of etcd and Kubernetes, into $(VENV). This happens once.'
	@$(BIN)/python -m compileall -q apiserver kvcluster & $(BIN)/python tools/install_libraries.py test && wait $$!
	@$(BIN)/python tools/binaries kubectl etcdctl etcdutl etcd
	@touch $@ $(RUN_STAMP)

$(INTEGRATION_STAMP): $(TEST_STAMP)
	@echo 'Installing Helm, Playwright, Dask and other tools of the integration tests into $(VENV). This happens once.'
	@$(BIN)/python tools/install_libraries.py integration
	@$(BIN)/python tools/binaries helm actionlint || test -z "$$STRICT_INSTALL"  # or their tests are skipped
	@$(CHECK_NODE) && npm install --silent --no-fund --no-audit --fetch-retries=1 --fetch-retry-mintimeout=1000 --fetch-timeout=30000 --prefix $(VENV)/node $(NODE_CLIENT) \
	  || echo 'no $(NODE_CLIENT): its tests will be skipped'
	@python3.14 -m venv --clear --without-pip $(VENV)/cel \
	  && $(BIN)/python -m pip --python $(VENV)/cel/bin/python install --quiet --disable-pip-version-check --only-binary :all: $(CEL_PEER) \
	  || { rm -rf $(VENV)/cel; echo 'no $(CEL_PEER), which needs python3.14: its tests will be skipped'; }
	@touch $@

$(LINT_STAMP): pyproject.toml constraints.txt | $(BIN)/pip
	@echo 'Installing ruff, mypy and mkdocs into $(VENV). This happens once.'
	@$(INSTALL) -e '.[lint]' || $(EXPLAIN)
	@touch $@

up: $(RUN_STAMP)  ## Start a cluster in one process, deploy examples/web.yaml, stay up until Ctrl-C
	@exec $(BIN)/apiserver up --nodes 3 --apply examples/web.yaml

demo: $(RUN_STAMP)  ## Run a shop on real nodes: a new version under load, a lost node (RUNTIME=cri: in containers)
	@exec $(BIN)/python examples/shop/demo.py $(or $(RUNTIME),process)

test: $(TEST_STAMP)  ## Test the core, and each application once, on all cores (ARGS='tests/kvcluster/raft' for a part)
	$(PYTEST) -p tests.plugins.without_integration -n auto --dist worksteal $(ARGS)

integration: $(INTEGRATION_STAMP)  ## Run the tests that `make test` leaves out, except the slow ones (ARGS='tests/docs' for a part)
	$(PYTEST) -m 'integration and not slow and not third_party' -n auto --dist worksteal $(ARGS)

APPLICATIONS := kvcluster/bench apiserver/dashboard apiserver/explore apiserver/load apiserver/manifest_check apiserver/real_nodes

# Copies the tracked files into the directory $(1). Some tests ask git for the list of files, so the copy is a repository too.
define copy_checkout
rm -rf $(1)
mkdir -p $(1)
git ls-files -z | tar --null --files-from - --create --file - | tar --extract --file - --directory $(1)
cd $(1) && git init --quiet && git add --all
endef

# The copy installs an environment of its own, so that no import can find an application in this checkout.
test-core:  ## Run `make test` in a copy of the checkout from which the applications and their tests are deleted
	$(call copy_checkout,build/core)
	cd build/core && rm -r $(APPLICATIONS) $(APPLICATIONS:%=tests/%) && git add --all
	$(MAKE) --directory build/core test

# The compiled packages are installed there; the source stays as it is, so that an edit always counts in all other targets.
fast: .check-python  ## Compile the packages with most of the work, and install all in build/fast (docs/reference/compiled-build.md)
	rm -rf build/fast build/lib.*  # what an earlier version has compiled would be installed, too
	$(PYTHON) -m venv build/fast
	KVCLUSTER_COMPILE=1 build/fast/bin/python -m pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir build/fast .
	@build/fast/bin/python -m pip install --quiet --disable-pip-version-check -c constraints.txt build/fast/*.whl || $(EXPLAIN)
	build/fast/bin/kvcluster --version

# In the copy, the compiled modules lie beside their sources, and Python prefers them. So the processes that tests start use them too.
test-fast: fast $(INTEGRATION_STAMP)  ## Run the tests on the compiled packages (ARGS='tests/kvcluster' for a part)
	$(call copy_checkout,build/fast/checkout)
	cd build/fast/lib/python3*/site-packages && cp -R apiserver kvcluster kvcluster__mypyc.* "$(CURDIR)/build/fast/checkout"
	cd build/fast/checkout && PATH="$(CURDIR)/$(BIN):$$PATH" PYTHONPATH="$$PWD" \
	  "$(CURDIR)/$(BIN)/python" -m pytest $(CI_ARGS) -n auto --dist worksteal $(or $(ARGS),tests/kvcluster tests/apiserver)

slow: $(INTEGRATION_STAMP)  ## Run the slow tests: more seeds and larger sizes of the tests that CI runs
	$(PYTEST) -m '(slow or hypothesis) and not third_party' --hypothesis-profile slow $(or $(ARGS),-n auto --dist worksteal)

third-party: $(INTEGRATION_STAMP)  ## Run the tests that install third-party programs, such as Spark and the components of Kubernetes
	@$(BIN)/python tools/binaries kubeadm kubelet kube-proxy kube-apiserver kube-controller-manager kube-scheduler || test -z "$$STRICT_INSTALL"  # or tests skip
	$(PYTEST) -m third_party $(or $(ARGS),-n auto --dist worksteal)

real-images: $(INTEGRATION_STAMP)  ## Test real images as root and as an ordinary user, on containerd 1.6, 1.7 and 2 (RELEASES=sid for the last)
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python tools/real_images.py $(ARGS)

repeat: $(TEST_STAMP)  ## Explore each corrected example operator ten times, and replay each bug ten times
	cd examples && "$(CURDIR)/$(BIN)/python" -m pytest $(CI_ARGS) faulty_operators website_operator -m '' $(or $(ARGS),-n auto)

explore-recordings: $(INTEGRATION_STAMP)  ## Record the explorations that tests replay (ARGS='-k drift' for some)
	PATH="$(CURDIR)/$(BIN):$$PATH" RECORD_EXPLORATIONS=1 $(BIN)/python -m pytest tests/apiserver/explore -m recorded -n auto --dist worksteal $(ARGS)
	$(PYTEST) tests/apiserver/explore -m recorded -n auto $(ARGS)

load-recordings: $(TEST_STAMP)  ## Record the clients of `apiserver load` that `make test` replays (ARGS='waits' for one)
	$(BIN)/python -m tests.apiserver.load.recordings $(ARGS)

BASE ?= HEAD
CHANGED = $(wildcard $(filter %.py,$(shell git diff --name-only $(BASE); git ls-files --others --exclude-standard)))
CHANGED_SOURCE = $(filter apiserver/% kvcluster/% benchmarks/%,$(CHANGED))

check: $(LINT_STAMP)  ## Check the style and the types of only the Python files that differ from HEAD, or from BASE=main
	$(if $(CHANGED),$(BIN)/ruff check --force-exclude $(CHANGED),@echo 'No Python file differs from $(BASE).')
	$(if $(CHANGED),$(BIN)/ruff format --force-exclude --check $(CHANGED))
	$(if $(CHANGED_SOURCE),$(BIN)/mypy --follow-imports=silent $(CHANGED_SOURCE))

lint: $(LINT_STAMP) docs lint-javascript  ## Check style, types, layers, the public API and the documentation
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/lint-imports --no-cache
	$(BIN)/python tools/check_api.py
	$(BIN)/python -m tools.reference --check
	$(BIN)/python -m tools.check_search

# Without Node.js 26, this fails only in CI, which sets STRICT_INSTALL.
lint-javascript: | $(BIN)/pip  ## Check the format of the dashboard's JavaScript and CSS, and lint it (ARGS=--write fixes the format)
	@$(CHECK_NODE) || { echo 'The JavaScript was not checked.'; test -z "$$STRICT_INSTALL"; exit; }; \
	test -x $(BIOME) || npm install --silent --no-fund --no-audit --ignore-scripts --prefix $(BIOME_DIR) @biomejs/biome@$(BIOME_VERSION); \
	$(BIOME) check --config-path tools/biome.json --error-on-warnings $(ARGS) apiserver/dashboard/static

reference: $(LINT_STAMP)  ## Rebuild the generated pages: docs/commands, docs/fixtures and the list of tolerances
	$(BIN)/python -m tools.reference

proto: $(INTEGRATION_STAMP)  ## Rebuild kvcluster/pb from proto/*.proto
	$(BIN)/python proto/build.py

# The packages of one platform, so that every machine writes the same.
kinds: | $(BIN)/pip  ## Rebuild the tables about Kubernetes from the packages in tools/kinds.txt
	rm -rf build/kinds
	$(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --only-binary :all: \
	  --platform manylinux2014_x86_64 --target build/kinds -r tools/kinds.txt
	for models in $$(grep -v '^#' tools/kinds-older.txt); do \
	  $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps --target build/kinds/$$models $$models || exit; done
	$(BIN)/python tools/build_kinds.py build/kinds

# An etcd on the user's PATH comes before the old one in $(BIN).
bench: export ETCD ?= $(shell command -v etcd)

bench: $(INTEGRATION_STAMP) $(if $(filter all compiled,$(NAME)),fast)  ## Compare with etcd and Kubernetes (NAME=ordinary or all, PAIRS=3, BEFORE=COMMIT; without NAME, it lists the cases)
	@$(if $(filter all kubernetes% features% tail scale startup% growth%,$(NAME)),$(BIN)/python tools/binaries kube-apiserver kube-controller-manager kube-scheduler || true)
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m benchmarks $(or $(NAME),--help) $(PAIRS:%=--pairs %) $(BEFORE:%=--before %) $(ARGS)

sim: $(TEST_STAMP)  ## A long run of the deterministic simulation (SEEDS=200)
	$(BIN)/python -m tests.simulation --seeds $(or $(SEEDS),200)

torture: $(TEST_STAMP)  ## Inject faults into members, API servers and connections under load, and check every response (ROUNDS=100, REQUESTS=20000)
	$(BIN)/python -m tests.torture --rounds $(or $(ROUNDS),100)
	$(BIN)/python -m tests.torture --rounds $(or $(ROUNDS),100) --disks
	$(BIN)/python -m tests.kvcluster.failover.locks
	$(BIN)/python -m tests.connections --rounds $(or $(ROUNDS),100)
	$(BIN)/python -m tests.connections --rounds $(or $(ROUNDS),100) --lasting --parallel 3
	$(BIN)/python -m tests.histories faults --requests $(or $(REQUESTS),20000) --servers 1
	$(BIN)/python -m tests.histories faults --requests $(or $(REQUESTS),20000) --servers 2
	$(BIN)/python -m tests.histories reads --changes $(or $(REQUESTS),20000)
	$(BIN)/python -m tests.histories failovers
	$(BIN)/python -m tests.histories failovers --processes
	$(BIN)/python -m tests.virtual_time --rounds $(or $(ROUNDS),100)

conformance: $(TEST_STAMP)  ## Run the published suites of etcd clients on ours and on etcd; writes docs/compatibility.md
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m tests.conformance.run

compatibility: $(TEST_STAMP)  ## Ask the API server for everything Kubernetes has; writes docs/compatibility.md
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m tests.compatibility.page

pictures: $(INTEGRATION_STAMP)  ## Make pictures of the page in build/dashboard: light, dark, on a projector and a phone; and docs/dashboard.gif
	$(BIN)/python -m tools.dashboard_pictures build/dashboard
	cp build/dashboard/dashboard.gif docs/dashboard.gif

docs: $(LINT_STAMP)  ## Build the documentation site in build/site; a broken link is an error
	NO_MKDOCS_2_WARNING=1 $(BIN)/mkdocs build --strict

fuzz: $(INTEGRATION_STAMP)  ## Attack both servers while another client works, then ten minutes of schemathesis (FOR=600)
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m tests.fuzz.attacks
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m tests.fuzz.run --seconds $(or $(FOR),600)

# Cosmic Ray has an environment of its own, so that its dependencies do not restrict ours.
build/mutants/bin/cosmic-ray: | .check-python
	$(PYTHON) -m venv build/mutants
	build/mutants/bin/python -m pip install --quiet --disable-pip-version-check cosmic-ray==8.10.0

mutants: $(INTEGRATION_STAMP) build/mutants/bin/cosmic-ray  ## Run the nearest tests on 60 random mutants of the newest code (ARGS='--path kvcluster/raft --guards --seed 2')
	PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python tools/mutants.py build/mutants/bin/cosmic-ray $(ARGS)

# Every comparison runs, even after another one has found a difference.
differential: $(TEST_STAMP)  ## Compare with a real etcd (OPERATIONS=200000), kube-apiserver (CASES=50000, REQUESTS=100000, SEED=1), kube-scheduler (PODS=5000, SCENARIOS=30) and kube-controller-manager (HISTORIES=100)
	@test -x $(BIN)/kube-scheduler -a -x $(BIN)/kube-controller-manager || $(BIN)/python tools/binaries kube-apiserver kube-controller-manager kube-scheduler kubectl
	@failed=; compare() { echo "== $$*"; PATH="$(CURDIR)/$(BIN):$$PATH" $(BIN)/python -m "$$@" || failed="$$failed $$1"; }; \
	compare tests.kvcluster.differential.run --operations $(or $(OPERATIONS),200000); \
	compare tests.kvcluster.differential.gateway --seed $(or $(SEED),1); \
	compare tests.kvcluster.failover.run compare --etcd installed; \
	compare tests.kvcluster.failover.run compare; \
	compare tests.apiserver.differential.crds.run --cases $(or $(CASES),50000) --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.services.run --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.webhooks.run --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.request_heads.run --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.kinds.run --requests $(or $(REQUESTS),100000) --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.scheduler.run --pods $(or $(PODS),5000) --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.scheduler_queue.run --scenarios $(or $(SCENARIOS),30) --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.scheduler_extenders.run --scenarios $(or $(SCENARIOS),30) --seed $(or $(SEED),1); \
	compare tests.apiserver.differential.histories.run --histories $(or $(HISTORIES),100) --seed $(or $(SEED),1); \
	test -z "$$failed" || { echo "These comparisons failed:$$failed"; exit 1; }

decisions: $(TEST_STAMP)  ## Compare what controllers and scheduler decide with Kubernetes (RECORD=KUBECONFIG records it anew, with two simulated nodes; MANAGER_LOG=FILE also the CronJobs)
	$(if $(RECORD),$(BIN)/python -m tests.decisions.record $(RECORD),$(PYTEST) tests/decisions)
	$(if $(and $(RECORD),$(MANAGER_LOG)),$(BIN)/python -m tests.decisions.cron_cases $(RECORD) $(MANAGER_LOG))

$(TOOLS)/uv: constraints.txt | .check-python
	$(PYTHON) -m venv --clear build/packaging
	$(TOOLS)/python -m pip install --quiet --disable-pip-version-check --no-compile -c constraints.txt uv
	$(TOOLS)/uv pip install --quiet --python $(TOOLS)/python --constraints constraints.txt build twine
	@touch $@

# One file for all platforms. It also pins the tools that write it.
constraints: $(TOOLS)/uv  ## Pin the newest versions that pyproject.toml allows in constraints.txt
	$(TOOLS)/uv pip compile --quiet --upgrade --universal --python-version 3.15 --all-extras --group packaging --no-annotate \
	  --custom-compile-command 'make constraints' --output-file constraints.txt pyproject.toml

# The wheel is built from the sdist, so both are tested. The newest versions are what pip gives a user.
USER_PYTHON := build/dist/bin/python
INSTALL_newest = $(USER_PYTHON) -m pip install --quiet --disable-pip-version-check --no-compile "$$(echo dist/*.whl)[pytest$(EXTRAS:%=,%)]"
INSTALL_lowest = $(TOOLS)/uv pip install --quiet --python $(USER_PYTHON) --compile-bytecode --resolution lowest-direct \
  --requirements pyproject.toml --extra pytest$(EXTRAS:%=,%) dist/*.whl

# -I and -c keep the checkout's packages and settings out of the tests.
dist: $(TOOLS)/uv  ## Build dist/, check the wheels of all platforms, and run every command of the installed wheel (VERSIONS=newest or lowest, EXTRAS=plots,dask,explain)
	$(if $(INSTALL_$(or $(VERSIONS),newest)),,$(error VERSIONS must be newest or lowest))
	rm -rf dist build/dist *.egg-info
	$(TOOLS)/python -m build --quiet --installer uv
	$(TOOLS)/twine check --strict dist/*
	$(TOOLS)/python tools/check_wheels.py
	$(PYTHON) -m venv build/dist
	@$(INSTALL_$(or $(VERSIONS),newest)) || $(EXPLAIN)
	PATH="$$PATH:$(CURDIR)/$(BIN)" $(USER_PYTHON) tools/binaries kubectl etcdctl
	$(USER_PYTHON) -m pip freeze --disable-pip-version-check --exclude kvcluster | xargs
	EXTRAS=$(EXTRAS) $(USER_PYTHON) -I -m pytest -q -c /dev/null --rootdir tools -p no:cacheprovider tools/dist_smoke.py $(ARGS)

clean:  ## Remove the environment and caches
	rm -rf $(VENV) .pytest_cache .mypy_cache .ruff_cache .hypothesis build dist *.egg-info
