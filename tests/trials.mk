# Long-running trials: `make trial NAME=soak`, or just `make soak`.
.PHONY: soak overload failover crash disks history damage compaction groups queues queue-rate later-jobs celery celery-suite celery-differential periodic-jobs autoscaling exactly-once flights streams-flights streams-soak \
	streams-defaults streams-differential streams-foreign-keys newest-python floors use-cases \
	connect-verify connect-playground kafka-differential kafka-mixed-group kafka-transactions kafka-debezium kafka-ecosystem kafka-migration security allocations tables column-types interop fuzz kafka-fuzz mutants \
	mirror disaster tier backup erasure growth upgrade registry-differential schema-resolution schema-histories installation pinned-seeds shifted-seeds benchmarks drills gateway endurance size forks migrations share-groups network machines first-programs defaults

# FAULTS is all, none, or a comma-separated list of kinds.
soak: setup ## Produce and consume under faults, then check the history (MINUTES, FAULTS, SEED)
	$(BIN)/python -m tests.trials.replication.history $(or $(MINUTES),5) $(or $(FAULTS),all) $(or $(SEED),1)

endurance: setup ## Hours of light traffic with default settings, and the servers' memory and open files (MINUTES)
	@$(BIN)/python -m tests.trials.endurance $(or $(MINUTES),120)

# ONLY is any of moves, grow, restarts, backup, replay, mirror, compacted, streams and queue. SCALE is 0.1,1 by default.
size: setup ## Long operations on gigabytes with default settings; needs 24 GB of disk (ONLY, SCALE, CHECKOUT)
	@$(if $(CHECKOUT),"$(CHECKOUT)"/)$(BIN)/python -m tests.trials.size $(if $(ONLY),--only $(ONLY)) $(if $(SCALE),--scale $(SCALE))

# RATE is the sustainable rate, which `make bench ONLY=fleet` finds.
overload: setup ## Five times the sustainable rate, beside busy neighbors (RATE, DURATION, NEIGHBORS=none)
	$(BIN)/python -m tests.trials.overload $(if $(RATE),--rate $(RATE)) $(if $(DURATION),--seconds $(DURATION)) $(if $(filter none,$(NEIGHBORS)),--alone)

failover: setup ## How long writes pause when a server dies, hangs or leaves (ROUNDS, PEER=kafka or release)
	$(BIN)/python -m tests.trials.quorum.failover $(ROUNDS)
	PEER=$(PEER) $(BIN)/python -m tests.trials.replication.failover $(ROUNDS)
	$(BIN)/python -m tests.bench.metadata_rate

# `python -m tests.trials.network --help` lists the faults. ROLES is standby or active, and CLIENTS any of sdk, librdkafka and java.
network: setup ## Broken links, sick disks and outages on three machines; needs root, nftables and Java (ONLY, ROLES, CLIENTS, PEER=kafka)
	@$(BIN)/python -m tests.trials.network $(if $(ONLY),--only $(ONLY)) $(if $(ROLES),--roles $(ROLES)) \
		$(if $(CLIENTS),--clients $(CLIENTS)) $(if $(PEER),--peer $(PEER))

machines: setup ## Follow "On your own machines" on real systemd: lose one machine, grow to three, and upgrade; needs root on Debian 12 (ONLY=loss, growth or upgrade)
	@$(BIN)/python -m tests.trials.machines $(if $(ONLY),--only $(ONLY))

# A seed of these tests cuts the power before every disk operation in turn, so they take SWEEPS instead of SEEDS.
SWEEPING := $(addprefix tests/simulated/storage/test_,journal.py log_change_crashes.py)
crash: setup ## kill -9 while producing, and simulated power cuts (KILLS, SEEDS, SWEEPS)
	KILLS=$(or $(KILLS),20) SEEDS=$(or $(SEEDS),1000) $(PYTEST) --timeout 3600 tests/integration/crash tests/simulated/storage $(addprefix --ignore ,$(SWEEPING)) tests/unit/broker/test_crashes.py tests/unit/coordinator/test_durability.py
	SEEDS=$(or $(SWEEPS),10) $(PYTEST) --timeout 3600 $(SWEEPING)

disks: setup ## Power cuts, I/O errors, late mounts and full disks on ext4 and XFS; needs root (FAULTS, SEED, PEER=release)
	PEER=$(PEER) $(BIN)/python -m tests.trials.disks $(or $(FAULTS),50) $(or $(SEED),1)

backup: setup ## Restore Streams, a queue and the SQL sink from MinIO after all data is lost; needs micromamba (RECORDS)
	tests/connectors/servers.sh
	$(BIN)/python -m tests.trials.backup $(RECORDS)

erasure: setup ## Follow "Erasing a person's data", and search every file and object for the erased bytes
	$(BIN)/python -m tests.trials.erasure

# ONLY is alone, careless or pairs. PART is a share such as 2/8. CHECKOUT is another checkout after `make setup`.
drills: setup ## A shop that uses every feature, through every procedure (ONLY, PAIRS_OF, PART, STEPS, SEED, BROKERS, CHECKOUT)
	@$(if $(CHECKOUT),"$(CHECKOUT)"/)$(BIN)/python -m tests.trials.drills --seed $(or $(SEED),1) $(if $(ONLY),--only $(ONLY)) \
		$(if $(PAIRS_OF),--pairs-of $(PAIRS_OF)) $(if $(PART),--part $(PART)) $(if $(STEPS),--steps $(STEPS)) $(if $(BROKERS),--brokers $(BROKERS))

growth: setup ## From 3 to 6 brokers and back under traffic, with kills during the rebalances (SEED)
	$(BIN)/python -m tests.trials.growth $(or $(SEED),1)

upgrade: setup ## A rolling upgrade from the last release under small writes, a rollback, and a raised level (COORDINATORS)
	$(BIN)/python -m tests.trials.upgrade.rolling $(COORDINATORS)

history: setup ## Linearizability of the quorum under kills, pauses and cut links (MINUTES, SEED)
	$(BIN)/python -m tests.trials.quorum.history $(or $(MINUTES),5) $(or $(SEED),1)

damage: setup ## Damage to a minority of the coordinators' directories (CASES, SEED)
	$(BIN)/python -m tests.trials.quorum.damage $(or $(CASES),200) $(or $(SEED),1)

compaction: setup ## A compacted topic under updates and kills, compared with a model (UPDATES, KEYS, SEED)
	$(BIN)/python -m tests.trials.compaction $(or $(UPDATES),1000000) $(or $(KEYS),10000) $(or $(SEED),1)

# SCALE=0.02 is a short run. ONLY is any of sharing, ordered, long, poison, failing and counting.
queues: setup ## Work queues while workers, hosts and leaders are killed (SCALE, ONLY)
	$(BIN)/python -m tests.trials.queues $(or $(SCALE),1) $(ONLY)

# ONLY=released runs the workers on the last release's SDK.
queue-rate: setup ## A queue's rate and pauses, as an HTTP server sees them while hosts are killed (ONLY)
	$(BIN)/python -m tests.trials.queue_rate $(ONLY)

# ONLY is any of producers, queues, django, flask and fastapi, with commas between them.
first-programs: setup ## The guides' first examples, while everything is killed and deployed; needs micromamba (MINUTES, ONLY, SEED)
	tests/support/django.sh
	.servers/django/bin/python -m tests.trials.first_programs --minutes $(or $(MINUTES),5) $(if $(ONLY),--only $(ONLY)) $(if $(SEED),--seed $(SEED))

# `python -m tests.trials.defaults --help` lists the mishaps. PEERS is kafka, mended, both with a comma, or none.
defaults: setup ## What Streamkeep and Kafka lose or let in with default settings; needs root on Debian, java and mvn (ONLY, PEERS)
	@$(BIN)/python -m tests.trials.defaults $(if $(ONLY),--only $(ONLY)) $(if $(PEERS),--peers $(PEERS))

periodic-jobs: setup ## A tick every second, through kills of workers and brokers and a switchover (DURATION)
	$(BIN)/python -m tests.trials.periodic_jobs $(or $(DURATION),300)

later-jobs: setup ## Jobs with due times, through kills of workers and hosts, a switchover and a restore (JOBS, DURATION)
	$(BIN)/python -m tests.trials.later_jobs $(or $(JOBS),1000000) $(or $(DURATION),300)

autoscaling: setup ## The programs and queries of deploy/keda, while hosts are killed; needs Prometheus
	$(BIN)/python -m tests.trials.autoscaling

groups: setup ## Three group members, of which one is killed and one paused
	$(BIN)/python -m tests.trials.groups

exactly-once: setup ## examples/exactly_once.py while brokers and the program are killed (DURATION, SEED)
	$(BIN)/python -m tests.trials.exactly_once $(or $(DURATION),120) $(or $(SEED),1)

mirror: setup ## A mirror link while brokers and the link are killed, and a switchover of 100 partitions (ROUNDS, SEED)
	$(BIN)/python -m tests.trials.mirroring.copying $(or $(ROUNDS),2) $(or $(SEED),1)

disaster: setup ## examples/exactly_once.py loses its cluster: failover, failback and switchover under kills (DURATION, NODES)
	$(BIN)/python -m tests.trials.mirroring.disaster $(or $(DURATION),10) $(or $(NODES),3)

tier: setup ## Flights in a tiered topic on MinIO, through kills, an outage and damaged objects (FILE, DURATION)
	tests/connectors/servers.sh
	$(BIN)/python -m tests.trials.tier $(if $(FILE),--file "$(FILE)") --outage $(or $(DURATION),60)

flights: setup ## A year of flights through six partitions, compared with pandas (FILE)
	@test -n "$(FILE)" || { echo "usage: make flights FILE=path/to/flights.csv.gz"; exit 2; }
	$(BIN)/python -m tests.trials.flights "$(FILE)"

tables: setup ## Flights into pandas, Polars and DuckDB and back, and random predicates (FILE, PREDICATES, SEED)
	$(BIN)/python -m tests.trials.tables $(if $(FILE),--file "$(FILE)") --predicates $(or $(PREDICATES),300) --seed $(or $(SEED),1)

column-types: setup ## Random tables by every route in and out, and random queries beside DuckDB (EXAMPLES, SEED, ONLY=routes, queries or drift)
	$(if $(filter drift,$(ONLY)),,tests/connectors/servers.sh postgresql)
	$(BIN)/python -m tests.trials.column_types $(if $(ONLY),--only $(ONLY)) --examples $(or $(EXAMPLES),2000) --seed $(or $(SEED),0)

streams-flights: setup ## Flights through a Streams application that is killed and paused (FILE)
	$(BIN)/python -m tests.trials.streams.flights $(if $(FILE),"$(FILE)")

streams-soak: setup ## Random Streams topologies through deployments and kills, compared with DuckDB and a model (FROM, SEEDS)
	$(BIN)/python -m tests.trials.streams.life $(or $(FROM),0) $(or $(SEEDS),50)
	$(BIN)/python -m tests.trials.streams.topologies $(or $(FROM),0) $(or $(SEEDS),50)

streams-rows: setup ## Totals and rankings from PostgreSQL to each kind of sink, compared with its own; needs micromamba (SEED, ROUNDS)
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.trials.streams.rows $(or $(SEED),1) $(or $(ROUNDS),5)

streams-defaults: setup ## Random programs without any option equal PostgreSQL, or are refused; needs micromamba (FROM, SEEDS)
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.trials.streams.defaults $(or $(FROM),0) $(or $(SEEDS),300)

streams-differential: setup ## Generated topologies against Kafka Streams' TopologyTestDriver (CASES, FROM)
	$(BIN)/python -m tests.ecosystem.streams $(or $(CASES),1000) $(or $(FROM),0)

streams-foreign-keys: setup ## Flights joined to changing planes while a process is killed (FILE, PLANES)
	$(BIN)/python -m tests.trials.streams.planes $(if $(FILE),"$(FILE)" $(if $(PLANES),"$(PLANES)"))

# ONLY is an expression for pytest's -k.
celery-suite: setup ## Celery's own integration tests, on Redis and on Streamkeep; needs micromamba (ONLY)
	$(BIN)/python -m tests.trials.celery.suite $(if $(ONLY),--only "$(ONLY)")

# POOL is one of prefork, threads, gevent and solo.
celery-differential: setup ## Generated Celery programs, on Redis and on Streamkeep; needs micromamba (FROM, SEEDS, POOL)
	$(BIN)/python -m tests.trials.celery.differential --from $(or $(FROM),0) --seeds $(or $(SEEDS),200) $(if $(POOL),--pool $(POOL))

celery: setup ## Celery's tasks while workers and servers are killed, Flower, and waiting ETAs; needs micromamba and Chromium (TASKS, ETAS)
	$(BIN)/python -m tests.trials.celery.kills $(if $(TASKS),--tasks $(TASKS)) $(if $(ETAS),--etas $(ETAS))

# ONLY is any of gunicorn, gevent, gevent-preloaded, uwsgi, celery, multiprocessing and forks.
forks: setup ## A producer under servers that fork, and 1,000 forks; needs Debian's uwsgi-plugin-python3 (ONLY, ROUNDS, FORKS)
	$(BIN)/python -m tests.trials.forks $(if $(ONLY),--only $(ONLY)) --rounds $(or $(ROUNDS),5) --forks $(or $(FORKS),1000)

newest-python: ## The demo, the quick suite, forks and consumer loops on the newest Python; needs micromamba (PYTHON_VERSION, SEEDS)
	tests/trials/newest_python.sh $(or $(PYTHON_VERSION),3) $(or $(SEEDS),20)

floors: setup ## The SDK and streamctl with the oldest grpcio and protobuf that are allowed
	tests/trials/floors.sh

installation: dist ## Install from each wheel and from a Git URL outside the checkout, and use both
	tests/trials/installation.sh

benchmarks: setup ## Streamkeep's side of every benchmark at a tiny size; needs java, mvn, micromamba and ip
	tests/connectors/servers.sh
	$(BIN)/pytest -n auto --dist worksteal -q --durations 5 tests/bench/tiny_trial.py

shifted-seeds: setup ## The simulated tests with other seeds than their own (SEED_SHIFT)
	SEED_SHIFT=$(or $(SEED_SHIFT),1000) $(BIN)/pytest -n auto -q tests/simulated --ignore tests/simulated/contracts

pinned-seeds: setup ## Seeds of the replication world that once failed
	$(BIN)/pytest -n auto -q tests/trials/pinned_seeds_trial.py

connect-verify: setup ## connect verify on a large table under a running writer (ROWS)
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.trials.connect_verify $(or $(ROWS),1000000)

migrations: setup ## Migrations of PostgreSQL tables, and log rotations; needs micromamba and logrotate (MIGRATIONS, SEED, CHECKOUT)
	tests/connectors/servers.sh postgresql
	$(if $(CHECKOUT),"$(CHECKOUT)"/)$(BIN)/python -m tests.trials.migrations.database --migrations $(or $(MIGRATIONS),200) --seed $(or $(SEED),1)
	$(BIN)/python -m tests.trials.migrations.rotations

connect-playground: setup ## A shell with PostgreSQL and an S3 server, for docs/guides/connect-shop.md
	tests/connectors/servers.sh
	@$(BIN)/python -m tests.connectors.playground

kafka-differential: setup ## One client script against Kafka and Streamkeep, with the responses compared
	$(BIN)/python -m tests.ecosystem.differential

schema-resolution: setup ## Random schemas and their successors beside Apache Avro's library and protobuf (EXAMPLES, SEED)
	EXAMPLES=$(or $(EXAMPLES),2000) SEED=$(or $(SEED),0) $(BIN)/pytest -q --timeout=0 tests/property/test_schema_histories.py

schema-histories: setup ## While schemas and tables change, a Parquet folder and a SQL copy equal their source; needs micromamba (FROM, SEEDS)
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.trials.schema_histories $(or $(FROM),0) $(or $(SEEDS),200)

registry-differential: setup ## The schema registry beside Apicurio, schema import, and Confluent's serializers (SEEDS, FROM)
	$(BIN)/python -m tests.ecosystem.registry --seeds $(or $(SEEDS),120) --from $(or $(FROM),0)

kafka-transactions: setup ## Kafka's and librdkafka's transactional copiers through kills, and zombies (ROUNDS)
	$(BIN)/python -m tests.ecosystem.transactions --rounds $(or $(ROUNDS),2)

share-groups: setup ## Java and librdkafka share consumers beside Kafka, and through kills (ONLY, PEERS=none, RECORDS, ROUNDS, SEED)
	$(BIN)/python -m tests.ecosystem.share_groups --records $(or $(RECORDS),500000) --rounds $(or $(ROUNDS),3) --seed $(or $(SEED),1) \
		--only "$(ONLY)" --peers $(or $(PEERS),kafka)

kafka-migration: setup ## Groups that have read half a topic in Kafka continue on Streamkeep (RECORDS)
	$(BIN)/python -m tests.ecosystem.migration $(or $(RECORDS),60000)
	REAL_KAFKA=1 $(BIN)/pytest -q tests/integration/mirror/test_moving_from_kafka.py

# ONLY is any of sarama, kafkajs, kafka-go, sarama-1.38, kafka-python, faust, franz-go-groups, franz-go-txn,
# franz-go-share, spark, mirrormaker, apicurio, kafka-streams, flink and iceberg.
kafka-ecosystem: setup ## Spark, Flink, Kafka Streams, MirrorMaker, Apicurio, Faust, and Go, Node and older clients (ONLY)
	@$(BIN)/python -m tests.ecosystem.trial $(ONLY)

kafka-mixed-group: setup ## Java, librdkafka and SDK consumers share a group while its host is killed (ROUNDS)
	$(BIN)/python -m tests.support.kafka.java
	ROUNDS=$(or $(ROUNDS),12) $(BIN)/pytest -q -s tests/ecosystem/test_mixed_group.py

kafka-debezium: setup ## Two Kafka Connect workers run Debezium on PostgreSQL, through kills
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.ecosystem.debezium

security: setup ## The network contract over TLS, rolling restarts and certificate renewal
	SECURED=1 $(BIN)/pytest -q tests/integration/security/test_rolling_restart.py tests/integration/security/*_trial.py tests/simulated/contracts/test_network_*.py -k secured

allocations: setup ## Memory that decompression bombs make a broker allocate
	$(BIN)/pytest -q tests/trials/allocation_trial.py

gateway: setup ## Node, Go, Java and Chromium behind nginx, while handlers fail and servers die; needs micromamba (RECORDS, ONLY=handlers)
	tests/trials/gateway/install.sh trial
	$(BIN)/python -m tests.trials.gateway $(if $(RECORDS),--records $(RECORDS)) $(if $(ONLY),--only $(ONLY))

use-cases: setup ## The page "Use cases" with real programs, while a broker is killed; needs root on Debian 12, micromamba, and the page's ports (ONLY)
	@$(BIN)/python -m tests.trials.use_cases $(if $(ONLY),--only $(ONLY))

interop: setup ## Clients in Go, Node and grpcurl, generated from the protos (WRITERS)
	@$(BIN)/python -m tests.trials.interop $(WRITERS)

fuzz: setup ## All property tests and fuzzers with new inputs (MINUTES, SEED)
	@$(BIN)/python -m tests.support.fuzz --minutes $(or $(MINUTES),20) --seed $(or $(SEED),1)

kafka-fuzz: setup ## Damaged Kafka requests and record batches, in bounded memory (MINUTES, SEED)
	@$(BIN)/python -m tests.support.kafka.fuzzer --minutes $(or $(MINUTES),20) --seed $(or $(SEED),1)

mutants: setup ## Check that the simulation detects deliberately broken code (SEEDS)
	@$(BIN)/python -m tests.simulator.mutants $(if $(SEEDS),--seeds $(SEEDS))
