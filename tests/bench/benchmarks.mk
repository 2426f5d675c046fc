# The benchmarks: `make bench ONLY=NAME` runs bench-NAME. Peers are installed into .bench/.
.PHONY: bench-kafka-protocol bench-kafka bench-groups bench-idle bench-queues bench-celery bench-streams bench-connect bench-http-sink bench-sinks bench-postgres bench-authorizer bench-tls \
	bench-compaction bench-pipes bench-metadata bench-memory bench-catch-up compaction-speed pipes metadata-scale \
	memory catch-up bench-records bench-transactions bench-backlog bench-tables bench-console bench-fleet bench-bulk bench-instructions bench-lockstep bench-neighbours bench-flushes bench-mirror bench-scale bench-forks bench-gateway bench-registry bench-tier bench-share-groups bench-schedule bench-lone-send \
	bench-scaling-model bench-shards bench-joins bench-serializers bench-segments

# ONLY=records or ONLY=transactions runs one half, and ONLY=backlog only reads large records from six partitions.
# FOLDER=/dev/shm/bench takes the disk out of the comparison.
bench-kafka: setup ## Records and transactions beside a real Kafka; needs java and mvn (ROUNDS, NODES, FOLDER)
	$(BIN)/python -m tests.bench $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(NODES),--nodes $(NODES)) $(if $(FOLDER),--folder $(FOLDER)) $(addprefix --only ,$(filter records transactions backlog,$(ONLY)))

# A short run: NODES=1 FORMS=compiled PEERS=kafka ROUNDS=3. PEERS=kafka omits the last release.
# ROWS=bulk measures only producing and consuming at full speed, and ROWS=brief uncompressed Java batches and lone records.
# RECORDS may name several sizes.
bench-kafka-protocol: setup ## Kafka's clients, beside Kafka and the last release; needs java, mvn and cc (ROWS, RECORDS, ROUNDS, NODES, PEERS, FORMS)
	$(BIN)/python -m tests.bench.kafka_protocol $(if $(ROWS),--rows $(ROWS)) $(if $(PEERS),--peers $(PEERS)) $(if $(FORMS),--forms $(FORMS)) $(if $(RECORDS),--records $(RECORDS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(NODES),--nodes $(NODES)) $(if $(FOLDER),--folder $(FOLDER))

# PEERS is release, kafka or none; by default both. Without RATES, the rate rises until a system misses 100 ms.
# A short run: RATES=500,2000 DURATION=5 WARM_UP=20.
bench-fleet: setup ## Many small producers beside the last release and Kafka (RATES, DURATION, ROUNDS, PEERS, WARM_UP)
	$(BIN)/python -m tests.bench.fleet $(if $(RATES),--rates $(RATES)) $(if $(DURATION),--seconds $(DURATION)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS)) $(if $(WARM_UP),--kafka-warm-up $(WARM_UP))

# ROWS is any of rates, which is the default, small and transactions.
bench-bulk: setup ## The rows of `make bench` beside the last release (ROWS, ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.bulk $(if $(ROWS),--rows $(ROWS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-lone-send: setup ## The caller's CPU time for one awaited send, beside confluent-kafka and the last release (ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.lone_send $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-serializers: setup ## The CPU time of serializers and of importing Producer, beside their libraries and the last release (PEERS=none)
	$(BIN)/python -m tests.bench.serializers $(if $(PEERS),--peers $(PEERS))

# ROWS is any of kafka, records, commits, transactions and jobs. FUNCTIONS=30 lists each row's dearest functions instead.
# CHECK=1 compares with tests/bench/instructions/accepted.toml, as CI does.
bench-instructions: setup ## Instructions per small write, beside the last release; needs valgrind and cc (ROWS, FUNCTIONS, CHECK, PEERS=none)
	$(BIN)/python -m tests.bench.instructions $(if $(ROWS),--rows $(ROWS)) $(if $(FUNCTIONS),--functions $(FUNCTIONS)) $(if $(CHECK),--check) $(if $(PEERS),--peers $(PEERS))

bench-lockstep: setup ## The brokers' CPU time per round and per batch, beside the last release (ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.lockstep $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

# ROWS is any of java-1, history-1, history-3, sdk-3, java-3 and librdkafka-3.
bench-neighbours: setup ## A lone write's latency beside bulk work, and the last release's; needs java, mvn and cc (ROWS, ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.neighbours $(if $(ROWS),--rows $(ROWS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-flushes: setup ## Flush and commit latency by partitions, also beside another writer (REQUESTS, PEERS=none)
	$(BIN)/python -m tests.bench.flushes $(if $(REQUESTS),--requests $(REQUESTS)) $(if $(PEERS),--peers $(PEERS))

# It needs about 11 times MIB of disk.
bench-tier: setup ## Tiered storage on MinIO: reading, producing, a replaced broker and memory (MIB, ROUNDS)
	tests/connectors/servers.sh
	$(BIN)/python -m tests.bench.tier $(if $(MIB),--mib $(MIB)) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-groups: setup ## Rebalances, failover and commits beside Kafka (PEER=none runs without it)
	$(BIN)/python -m tests.bench.groups $(if $(filter none,$(PEER)),--without-kafka)

# ROWS is any of queues, members and readers, which takes six minutes.
bench-idle: setup ## What idle queues, group members and stopped readers cost a broker, beside the last release (ROWS, PEERS=none)
	$(BIN)/python -m tests.bench.idle $(if $(ROWS),--rows $(ROWS)) $(if $(PEERS),--peers $(PEERS))

bench-segments: setup ## The start of a broker with 10,000 closed segments, beside the last release (ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.segments $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-queues: setup ## Work queues beside NATS JetStream, RabbitMQ and Celery; needs micromamba and Go (JOBS, ROUNDS, PAIRS, PEERS=release or none)
	$(BIN)/python -m tests.bench.queues $(if $(JOBS),--jobs $(JOBS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PAIRS),--pairs $(PAIRS)) $(if $(PEERS),--peers $(PEERS))

bench-celery: setup ## A Celery worker on Streamkeep, Redis and RabbitMQ; needs micromamba (TASKS, ROUNDS, PEERS=redis or none)
	$(BIN)/python -m tests.bench.celery_brokers $(if $(TASKS),--tasks $(TASKS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-schedule: setup ## What a million jobs with due times cost a queue (JOBS, ROUNDS, FIXED=1 for one delay)
	$(BIN)/python -m tests.bench.schedule $(if $(JOBS),--jobs $(JOBS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(FIXED),--fixed)

bench-share-groups: setup ## Java's and librdkafka's share consumers, beside Kafka; needs java and mvn (RECORDS, ROUNDS, PEERS=none)
	$(BIN)/python -m tests.bench.share_groups $(if $(RECORDS),--records $(RECORDS)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

# FILE is the year's flights.csv.gz. Without it, the demo's January is repeated.
bench-streams: setup ## Streams beside Bytewax, Quix Streams and Faust (FILE, ROUNDS, PEERS=release or none)
	$(BIN)/python -m tests.bench.streams $(if $(FILE),--file "$(FILE)") $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(PEERS),--peers $(PEERS))

bench-joins: setup ## Streams loads a foreign-key join and deploys a change, beside the last release (ROWS, ROUNDS)
	$(BIN)/python -m tests.bench.streams.joins $(if $(ROWS),--rows $(ROWS)) $(if $(ROUNDS),--rounds $(ROUNDS))

bench-connect: setup ## Memory of idle connectors, and the pause when a worker fails
	$(BIN)/python -m tests.bench.connect

bench-http-sink: setup ## The http sink into ClickHouse, beside curl; needs Debian's apt-get
	$(BIN)/python -m tests.bench.http_sink

bench-sinks: setup ## The CPU time of the Parquet sink beside pyarrow, and of the sql sink beside json.loads and COPY (ROUNDS)
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.bench.sinks $(if $(ROUNDS),--rounds $(ROUNDS))

bench-postgres: setup ## The postgres source beside pg_recvlogical, and the sql sink
	tests/connectors/servers.sh postgresql
	$(BIN)/python -m tests.bench.postgres

bench-authorizer: setup ## The cost of ACL checks
	$(BIN)/python -m tests.bench.authorizer

bench-tls: setup ## Throughput with TLS, passwords and ACLs, beside plaintext
	@$(BIN)/python -m tests.bench.tls

# It needs /dev/net/tun, ip, and root or user namespaces. FOLDER=/dev/shm takes the disk out of the measurement.
bench-mirror: setup ## A mirror link over a round trip of 100 ms, and the cost of restore points (NODES, ROUNDS, BACKLOG_MB, DURATION, FOLDER)
	@$(BIN)/python -m tests.bench.mirroring $(if $(NODES),--nodes $(NODES)) $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(BACKLOG_MB),--backlog-mb $(BACKLOG_MB)) $(if $(DURATION),--seconds $(DURATION)) $(if $(FOLDER),--folder $(FOLDER))

bench-compaction: setup ## Compaction speed, and its effect on latency (ROUNDS)
	$(BIN)/python -m tests.bench.compaction $(ROUNDS)

bench-pipes: setup ## streamctl produce and consume, beside kcat if it is installed (ROUNDS)
	$(BIN)/python -m tests.bench.pipes $(if $(ROUNDS),--rounds $(ROUNDS))

# FILE is the year's flights.csv.gz. Without it, the demo's January is used.
bench-tables: setup ## SQL on topics: CPU beside a json.loads loop, pushdown, and memory over 1 GB (FILE, ROUNDS)
	$(BIN)/python -m tests.bench.tables $(if $(FILE),--file "$(FILE)") $(if $(ROUNDS),--rounds $(ROUNDS))

bench-console: setup ## The console's response times and memory with 1,000 topics and 200 groups
	$(BIN)/python -m tests.bench.console

bench-registry: setup ## The schema registry's lookups, memory and start beside Apicurio; needs java and mvn (SCHEMAS)
	$(BIN)/python -m tests.bench.registry $(if $(SCHEMAS),--schemas $(SCHEMAS))

bench-forks: setup ## A forked child's rate beside its parent's (ROUNDS)
	$(BIN)/python -m tests.bench.forks $(if $(ROUNDS),--rounds $(ROUNDS))

bench-gateway: setup ## The gateway's CPU time and latency beside the SDK's, and its memory (ROUNDS, STREAMS)
	$(BIN)/python -m tests.bench.gateway $(if $(ROUNDS),--rounds $(ROUNDS)) $(if $(STREAMS),--streams $(STREAMS))

bench-metadata: setup ## The metadata state machine with 10,000 and 200,000 partitions
	$(BIN)/python -m tests.bench.metadata_scale

# SIZE=0.05 is a quick check. ROWS is any of partitions, topics, groups, clients, segments, producers, members, brokers and plan.
bench-scale: setup ## Costs at the usual size and at ten times that, and their ratios (SIZE, ROWS)
	$(BIN)/python -m tests.bench.scale --size $(or $(SIZE),1) $(ROWS)

# It takes three minutes, and needs about 2 GiB in /dev/shm. BROKERS="3 12" is a short run.
bench-scaling-model: setup ## Modelled rates of small writes on 3 to 96 brokers with a core each; needs cc (BROKERS)
	$(BIN)/python -m tests.bench.scaling.model $(if $(BROKERS),--brokers $(BROKERS))

# SHARDS="1 2 4" runs 3, 6 and 12 brokers. By default, it doubles them as far as the cores suffice.
bench-shards: setup ## The same load on real shards, for a machine with many cores (SHARDS, DURATION, FOLDER)
	$(BIN)/python -m tests.bench.scaling.shards $(if $(SHARDS),--shards $(SHARDS)) $(if $(DURATION),--seconds $(DURATION)) $(if $(FOLDER),--folder $(FOLDER))

bench-memory: setup ## Memory when idle, with 2,000 partitions, and under 200 producers
	$(BIN)/python -m tests.trials.memory

bench-catch-up: setup ## How fast a replica that is 1 GB behind catches up
	$(BIN)/python -m tests.trials.replication.catch_up

# Other names for the same benchmarks.
bench-records bench-transactions bench-backlog: bench-kafka
compaction-speed: bench-compaction
pipes: bench-pipes
metadata-scale: bench-metadata
memory: bench-memory
catch-up: bench-catch-up
