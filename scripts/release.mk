# What a release builds and uploads. The workflows in .github/ call these targets.
.PHONY: site dist chart push kind-image check-tag workflows
TOOLS   := $(VENV)/publish
CHART   := deploy/helm/streamkeep
# The Python of the second image, for servers: the newest for which every extra has a wheel.
SERVER_PYTHON := 3.14
VERSION  = $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)

$(TOOLS)/.synced: pyproject.toml uv.lock | $(BIN)/uv
	@$(UV) UV_PROJECT_ENVIRONMENT=$(TOOLS) $(BIN)/uv sync --quiet --no-cache --frozen --python $(BIN)/python --only-group publish
	@touch $@

site: $(TOOLS)/.synced ## Build the manual into site/; a broken link fails it
	rm -rf site
	$(TOOLS)/bin/sphinx-build --quiet --fail-on-warning --conf-dir scripts/site --doctree-dir site/.doctrees . site
	rm -r site/.doctrees

dist: $(TOOLS)/.synced ## Build and check the source distribution and the wheels in dist/
	$(UV) $(BIN)/python scripts/dist.py $(TOOLS)/bin

# With REGISTRY, the packaged chart takes its image from there.
chart: ## Check the Helm chart and package it into dist/; needs helm (REGISTRY)
	rm -rf dist/chart dist/streamkeep-*.tgz && mkdir -p dist && cp -R $(CHART) dist/chart
	$(if $(REGISTRY),sed 's|^  repository: streamkeep$$|  repository: $(REGISTRY)/streamkeep|' $(CHART)/values.yaml >dist/chart/values.yaml)
	helm lint --strict dist/chart
	helm package --destination dist dist/chart
	rm -r dist/chart

push: chart ## Build both images, and upload them and the chart; needs docker and helm (REGISTRY)
	@test -n "$(REGISTRY)" || { echo 'usage: make push REGISTRY=HOST/NAMESPACE'; exit 2; }
	docker build --file deploy/docker/Dockerfile --tag $(REGISTRY)/streamkeep:$(VERSION) .
	docker build --file deploy/docker/Dockerfile --tag $(REGISTRY)/streamkeep:$(VERSION)-python$(SERVER_PYTHON) \
		--build-arg BASE=docker.io/library/python:$(SERVER_PYTHON)-slim --build-arg COMPILER=docker.io/library/python:$(SERVER_PYTHON) .
	docker push $(REGISTRY)/streamkeep:$(VERSION)
	docker push $(REGISTRY)/streamkeep:$(VERSION)-python$(SERVER_PYTHON)
	helm push dist/streamkeep-*.tgz oci://$(REGISTRY)/charts

kind-image: ## Build the image and load it into a cluster of kind, for `make kubernetes`; needs docker and kind
	docker build --file deploy/docker/Dockerfile --tag streamkeep:$(VERSION) .
	kind load docker-image streamkeep:$(VERSION)

check-tag:
	@test "$$TAG" = "v$(VERSION)" || { echo "the tag is $$TAG, but the version is $(VERSION)"; exit 1; }
	@grep -q "^## $(VERSION)\b" CHANGELOG.md || { echo "CHANGELOG.md has no section for $(VERSION)"; exit 1; }

.servers/actionlint/bin/actionlint:
	MAMBA_ROOT_PREFIX=.servers/actionlint-cache micromamba create -qy -p "$(CURDIR)/.servers/actionlint" --override-channels -c conda-forge actionlint
	rm -rf .servers/actionlint-cache

workflows: .servers/actionlint/bin/actionlint ## Check the GitHub workflows; needs micromamba
	$<
