# Every target does its own set-up, and assumes only some Python 3, make and the package registries. uv finds or downloads
# the Python in .python-version. PYTHON=... names an interpreter instead, and VENV=... the folder of the virtual environment.
# This file must work with macOS's make 3.81.

# Only the command line sets NAME: WSL has the host name in an environment variable of that name.
NAME   :=
VENV   := .venv
BIN    := $(VENV)/bin
SERVE  := $(VENV)/.serve-ready
READY  := $(VENV)/.ready
DEPLOY := $(VENV)/.deploy-ready
NODE   := $(VENV)/.node-ready
DOCS   := $(VENV)/.docs-ready
MODELS := $(VENV)/.examples-ready
SCHEMA := $(VENV)/.registry-ready
MYPYC  := $(VENV)/.mypyc-ready
WHEELS := $(VENV)/.package-ready

# Some machines disable bytecode caching, which would make every Ray and test process recompile its imports.
export PYTHONDONTWRITEBYTECODE :=

# uv takes seconds where pip takes minutes. It does not read pip's settings, so pip is the fallback.
INSTALL = install() { \
  $(BIN)/uv pip install --quiet --python $(BIN)/python --constraint constraints.txt --editable "$$1" \
  || $(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint constraints.txt --editable "$$1"; }; install

.PHONY: FORCE help serve compile quick test test-compiled test-long check release-check ci-steps test-cluster test-company test-mirror test-nfs test-arm test-hosts test-emulators model sim differential test-kafka mutations mutation-seeds lint docs format test-package test-released test-containers test-kubernetes test-examples test-console picture bench chaos soak interop schemas minio emulators sdist wheels image setup clean
.DEFAULT_GOAL := help

$(VENV)/pyvenv.cfg: FORCE
	@sh make_venv.sh '$(VENV)' "$(PYTHON)"

$(SERVE): $(VENV)/pyvenv.cfg pyproject.toml constraints.txt
	-$(BIN)/python -m pip install --quiet --disable-pip-version-check --constraint constraints.txt uv
	@$(INSTALL) .
	@touch $@

$(READY): export UV_COMPILE_BYTECODE := 1
$(READY): $(SERVE)
	@$(INSTALL) '.[dev]'
	@touch $@

$(DEPLOY): $(READY)
	@$(INSTALL) '.[deploy]'
	@touch $@

$(NODE): $(READY)
	@$(INSTALL) '.[cluster]'
	@touch $@

$(DOCS): $(SERVE)
	@$(INSTALL) '.[docs]'
	@touch $@

$(MODELS): $(READY)
	@$(INSTALL) '.[examples]'
	@touch $@

$(SCHEMA): $(SERVE)
	@$(INSTALL) '.[registry]'
	@touch $@

$(WHEELS): $(READY)
	@$(INSTALL) '.[package]'
	@touch $@

$(MYPYC): $(SERVE)
	@$(INSTALL) '.[compile]'
	@touch $@

# The tests of a file share clusters, so one process runs them in order. Long files come first. Clusters often wait,
# so there is one more process than there are CPUs.
WORKERS = -n $$(($$(getconf _NPROCESSORS_ONLN) + 1)) --dist loadfile --no-loadscope-reorder
PYTEST  = $(BIN)/python -m pytest $(WORKERS)

# If compiling fails, Raylog runs interpreted and reports the reason.
COMPILE_FLAGS :=
TRY_TO_COMPILE = [ "$$RAYLOG_COMPILED" = 0 ] || $(MAKE) --no-print-directory compile COMPILE_FLAGS=$(1) || true

# These tests cover the data path, and patch no compiled code.
COMPILED_TESTS := tests/cluster/test_serve.py $(patsubst %,tests/wire/test_%.py,transactions confluent kafka_python aiokafka \
  failures bad_input refusals produce_paths quotas security wal_zones) \
  $(patsubst %,tests/unit/protocol/test_%.py,framing frame_compression file_sender fetch_codec) \
  tests/unit/gateway/fetch/test_fetch.py tests/unit/gateway/zone_cache/test_shared_cache.py \
  $(patsubst %,tests/unit/storage/wals/test_%.py,commits crashes fencing recovery)

##@ Run

serve: $(if $(filter --registry,$(ARGS)),$(SCHEMA),$(SERVE)) ## Serve Kafka on 127.0.0.1:9092, with ./raylog-data as the bucket
	@$(call TRY_TO_COMPILE,$(if $(filter required,$(RAYLOG_COMPILED)),,--background))
	$(BIN)/raylog serve $(ARGS)

compile: $(MYPYC) ## Compile the modules on the path of record batches, if they changed (needs a C compiler)
	@RAYLOG_COMPILED=0 $(BIN)/python compile_modules.py $(COMPILE_FLAGS)

setup: $(READY) ## Create the virtual environment with the locked versions

clean: ## Remove the virtual environment and caches
	rm -rf $(VENV) .cache/compiled .mypy_cache .ruff_cache .pytest_cache .import_linter_cache

help: ## Show this list
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z0-9-]+:.*## / { printf "  %-17s%s\n", $$1, $$2 }' Makefile

##@ Check a change

quick: $(DEPLOY) ## Lint and test only the modules that you changed, in about a minute
	$(BIN)/python -m tests.quick $(ARGS)

test: $(DEPLOY) ## Run unit tests, real clients, a few simulations and a start on Ray, in about three minutes
	$(PYTEST) --divide -m 'not long' $(ARGS)

test-long: $(DEPLOY) ## Run the slower tests: more clients, faults, tables and simulation seeds
	$(PYTEST) -m long $(ARGS)

test-compiled: $(READY) compile ## Test the compiled modules: their build, real clients, Ray and simulation seeds
	RAYLOG_COMPILED=required $(PYTEST) -k 'not long or produce_paths' tests/compiled $(COMPILED_TESTS) $(ARGS)

check: test test-long ## Run test and test-long

lint: $(READY) ## Check formatting, style, types and import layers
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	$(BIN)/mypy
	$(BIN)/mypy --explicit-package-bases deploy/helm/raylog/files
	$(BIN)/lint-imports

format: $(READY) ## Format the sources and apply ruff's fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

docs: $(DOCS) ## Build the manual into build/site and check its links; ARGS=serve shows it on 127.0.0.1:8000
	$(BIN)/mkdocs $(or $(ARGS),build)

##@ Slower test suites

# Steps run concurrently, so none of them may install into the environment.
release-check: $(DEPLOY) $(NODE) $(DOCS) $(WHEELS) ## Run the release gate, which takes an hour or more; ARGS=--list shows its steps
	.ci/install-tools
	PATH="$$PATH:$(abspath .cache/conda/bin)" $(BIN)/python -m tests.ci.gate $(ARGS)

ci-steps: $(DEPLOY) $(NODE) ## Run steps of continuous integration, which .ci/run --list shows: ARGS="'interop/*'"
	.ci/install-tools
	PATH="$$PATH:$(abspath .cache/conda/bin)" $(BIN)/python -m tests.ci $(ARGS)

test-cluster: $(READY) ## Test kills, drains, scaling and restores on real Ray clusters; FILES=... selects some
	$(BIN)/python -m pytest $(or $(FILES),tests/cluster --ignore=tests/cluster/test_serve.py) $(ARGS)

test-hosts: $(NODE) ## Test network faults between hosts in Linux namespaces (needs root); ARGS='-k loss' selects some
	$(BIN)/python -m tests.hosts $(FILES) $(ARGS)

test-nfs: $(READY) ## Test the file WAL, a directory bucket and the relay on Linux's NFS, in a guest (needs Debian 12)
	$(BIN)/python -m tests.nfs $(FILES) $(ARGS)

test-arm: $(READY) ## Test formats, codecs, the file WAL and raylog serve on emulated 64-bit Arm (needs Debian 12, micromamba)
	$(BIN)/python -m tests.arm $(FILES) $(ARGS)

test-emulators: emulators ## Test buckets and tables on emulators of Google Cloud Storage and Azure
	$(BIN)/python -m pytest tests/unit/storage/stores tests/wire/test_tables.py -k 'gcs or azurite' $(ARGS)

test-package: $(WHEELS) ## Build the wheel, install it with the newest dependencies, and run every command from it
	$(BIN)/python -m pytest $(or $(FILES),tests/package) $(ARGS)

test-released: $(DEPLOY) ## Run the last release's tests of the Python API and the commands against this tree
	$(BIN)/python -m tests.released $(WORKERS) $(ARGS)

test-containers: $(DEPLOY) ## Test the Helm chart, the Compose file and GitHub's workflows, with the programs from .ci/install-tools
	PATH="$$PATH:$(abspath .cache/conda/bin)" $(BIN)/python -m pytest tests/containers $(ARGS)

test-kubernetes: $(DEPLOY) ## Install, upgrade, scale and remove the chart on a local Kubernetes (needs root, Debian, Go)
	$(BIN)/python -m pytest --exitfirst tests/kubernetes $(ARGS)

test-examples: $(MODELS) ## Run the programs in examples/, one of which downloads a model from Hugging Face
	$(BIN)/python -m pytest tests/examples $(ARGS)

test-console: $(READY) ## Test the console and lab reports in Chromium; ARGS='--screenshots FOLDER' keeps screenshots
	$(BIN)/python -m pytest tests/browser $(ARGS)

test-company: $(READY) ## Serve 100,000 partitions to real clients, through a leader's crash (needs Java, Maven)
	@$(TRY_TO_COMPILE)
	RAYLOG_COMPILED=$${RAYLOG_COMPILED:-1} $(BIN)/python -m pytest tests/company $(ARGS)

test-mirror: $(READY) ## Mirror PostgreSQL into tables with Debezium, through kills; ARGS=--seed=17 (needs Java, Maven, micromamba)
	$(BIN)/python -m pytest tests/mirror $(ARGS)

interop: $(READY) ## Test Java, Go and Node clients, kcat and older Python clients; ARGS='--languages java' selects some
	$(BIN)/python -m pytest $(or $(FILES),tests/interop) $(ARGS)

sim: $(READY) ## Simulate whole clusters on new seeds: MINUTES=30 or SEEDS=2000; SEED=17 replays one with its trace
	$(BIN)/python -m tests.sim $(SEED:%=--seed=%) $(SEEDS:%=--seeds=%) $(MINUTES:%=--minutes=%) $(ARGS)

differential: $(READY) ## Compare Raylog with Apache Kafka on new seeds: MINUTES=30 or SEEDS=200; SEED=17 replays (needs Java, Maven)
	$(BIN)/python -m tests.differential $(SEED:%=--seed=%) $(SEEDS:%=--seeds=%) $(MINUTES:%=--minutes=%) $(ARGS)

test-kafka: $(READY) ## Run Apache Kafka's own integration tests against Raylog; ARGS=--help (needs Linux, Java, Maven)
	$(BIN)/python -m tests.kafka_suite $(ARGS)

mutations: $(READY) ## Disable safety checks one at a time, and verify that the simulation detects each
	$(BIN)/python -m pytest -n logical --dist worksteal tests/sim/test_mutations.py $(ARGS)

mutation-seeds: $(READY) ## Search for the seeds that detect the mutations, and record them: ARGS=--minutes=60
	$(BIN)/python -m tests.sim.detection $(ARGS)

model: $(READY) ## Model-check the protocols, and verify simulated runs against the models
	$(BIN)/python -m pytest -n logical --dist worksteal tests/models/test_*.py tests/models/large.py $(ARGS)

chaos: $(READY) ## Kill processes under load and check the history: STORE=folder|moto|minio|gcs|azure MINUTES=30 SEED=17
	$(BIN)/python -m tests.chaos --store $(or $(STORE),folder) --minutes $(or $(MINUTES),5) $(if $(SEED),--seed $(SEED)) $(ARGS)

soak: $(READY) ## Run weeks of events on real Ray nodes, and fail if anything keeps growing: MINUTES=60 (needs Linux)
	$(BIN)/python -m tests.soak $(SEED:%=--seed=%) $(MINUTES:%=--minutes=%) $(ARGS)

##@ Build a release

DIST  := build/dist
IMAGE := raylog
TAG   :=
# Runs a locked tool without the tests' dependencies, which a machine that only builds does not need.
TOOL = $(BIN)/uv tool run --quiet --python $(BIN)/python --constraints constraints.txt

sdist: $(SERVE) ## Build the source archive into build/dist; TAG=v1.2.3 also checks its version
	rm -f $(DIST)/raylog-*.tar.gz $(DIST)/raylog-*.whl
	$(BIN)/uv build --quiet --python $(BIN)/python --sdist --out-dir $(DIST)
	@[ -z '$(TAG)' ] || [ -f '$(DIST)/raylog-$(TAG:v%=%).tar.gz' ] || { echo "The archive does not have the version of $(TAG): build an unmodified checkout of that tag, whose number must match raylog/version.py." >&2; exit 1; }
	$(TOOL) twine check --strict $(DIST)/*.tar.gz

wheels: sdist ## Build this platform's compiled wheel for PyPI from that archive (needs Docker on Linux)
	$(TOOL) cibuildwheel --config-file '$(CURDIR)/.ci/cibuildwheel.toml' --output-dir $(DIST) $(ARGS) $(DIST)/*.tar.gz
	$(TOOL) twine check --strict $(DIST)/*.whl

image: ## Build the image, and check that it loads its compiled modules; IMAGE=... names it (needs Docker)
	docker build --file deploy/Dockerfile --tag $(IMAGE) .
	docker run --rm --network none --env RAYLOG_COMPILED=required $(IMAGE) raylog --version

##@ Benchmarks

BENCHMARKS := kafka failover node-loss hangs idle-connections s3 produce-cost traffic cpu moves links promotions \
  return aged branch scale members planner client-settings model-stream registry floods quiet-partitions many-nodes \
  elasticity policies clients-follow scale-out lab-accuracy tables upserts wal-classes fleet recommended quotas \
  busy-nodes

# A benchmark is the module of its name in bench/, except for these.
BENCH_       := bench
BENCH_cpu    := bench.traffic.cpu
BENCH_kafka  := bench --kafka
BENCH_return := bench.cluster_return

bench: $(if $(filter traffic cpu wal-classes,$(NAME)),$(NODE),$(READY)) ## Measure throughput and latency, or run a benchmark of bench/README.md: NAME=kafka
	$(if $(filter-out $(BENCHMARKS),$(NAME)),$(error There is no benchmark '$(NAME)': choose one of $(BENCHMARKS)))
	@$(TRY_TO_COMPILE)
	$(BIN)/python -m $(or $(BENCH_$(NAME)),bench.$(subst -,_,$(NAME))) $(ARGS)

bench-%: FORCE
	@$(MAKE) --no-print-directory bench NAME=$*

##@ Tools

picture: $(READY) ## Retake the README's screenshots of the lab and the console (needs Chromium)
	$(BIN)/python -m tests.browser.lab_picture
	$(BIN)/python -m tests.browser.picture $(ARGS)

schemas: $(DEPLOY) ## Download the schemas against which tests/deploy validates manifests (needs Go)
	$(BIN)/python -m tests.deploy.fetch_schemas

minio: $(READY) ## Build MinIO into .cache, as an S3 server for tests (needs Go)
	$(BIN)/python -m tests.harness.programs minio

emulators: $(READY) ## Build the emulators of Google Cloud Storage and Azure into .cache (needs Go and Node)
	$(BIN)/python -m tests.harness.programs gcs azurite
