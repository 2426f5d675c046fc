/* librdkafka at full speed, without Python's cost per record.
 *
 * usage: rdkafka_load produce|consume|lone BOOTSTRAP TOPIC PARTITIONS RECORDS VALUES_FILE [NAME=VALUE...]
 * It prints records a second, or for `lone` the median time of one acknowledged record in ms.
 *
 * usage: rdkafka_load neighbour VALUE_BYTES
 * It produces until it is told to stop. `Neighbour` in neighbours.py describes its commands.
 */
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

/* The wheel of confluent-kafka has the library, but not its header. */
typedef struct { int err; } message; /* the start of rd_kafka_message_t */
void *rd_kafka_conf_new(void);
int rd_kafka_conf_set(void *, const char *, const char *, char *, size_t);
void rd_kafka_conf_set_dr_msg_cb(void *, void (*)(void *, const message *, void *));
void *rd_kafka_new(int, void *, char *, size_t);
void *rd_kafka_topic_new(void *, const char *, void *);
int rd_kafka_produce(void *, int32_t, int, void *, size_t, const void *, size_t, void *);
int rd_kafka_poll(void *, int);
int rd_kafka_flush(void *, int);
void rd_kafka_topic_destroy(void *);
void rd_kafka_destroy(void *);
void *rd_kafka_queue_new(void *);
int rd_kafka_consume_start_queue(void *, int32_t, int64_t, void *);
ssize_t rd_kafka_consume_batch_queue(void *, int, message **, size_t);
void rd_kafka_message_destroy(message *);

enum { MAX_VALUES = 10000, AT_ONCE = 1000, ANY_PARTITION = -1, TIMEOUT_MS = 120000 };

static char text[512], *values[MAX_VALUES];
static size_t sizes[MAX_VALUES];
static long value_count;
static volatile long delivered;
static volatile int is_running;

static double now_s(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

static void check(int error, const char *what) {
    if (error) {
        fprintf(stderr, "%s failed: %d %s\n", what, error, text);
        exit(1);
    }
}

static void on_delivery(void *client, const message *record, void *unused) {
    check(record->err, "a delivery");
    delivered++;
}

static int ascending(const void *a, const void *b) {
    return (*(double *)a > *(double *)b) - (*(double *)a < *(double *)b);
}

static void send_value(void *client, void *topic, int partition, long number) {
    long at = number % value_count;
    while (rd_kafka_produce(topic, partition, 0, values[at], sizes[at], NULL, 0, NULL))
        rd_kafka_poll(client, 1); /* Its queue is full. */
}

static void await_deliveries(void *client, long count) {
    while (delivered < count) rd_kafka_poll(client, 100);
}

/* The clock starts when the first record is acknowledged. */
static double produce(void *client, void *topic, long records) {
    send_value(client, topic, ANY_PARTITION, 0);
    await_deliveries(client, 1);
    double began_s = now_s();
    for (long number = 1; number < records; number++) {
        send_value(client, topic, ANY_PARTITION, number);
        if (number % AT_ONCE == 0) rd_kafka_poll(client, 0);
    }
    await_deliveries(client, records);
    return records / (now_s() - began_s);
}

static double lone(void *client, void *topic, long records) {
    double *times_s = malloc(records * sizeof(double));
    for (long number = 0; number < records; number++) {
        double sent_s = now_s();
        send_value(client, topic, 0, number);
        await_deliveries(client, number + 1);
        times_s[number] = now_s() - sent_s;
    }
    qsort(times_s, records, sizeof(double), ascending);
    return times_s[records / 2] * 1e3;
}

/* The clock starts at the first record. */
static double consume(void *client, void *topic, long partitions, long records) {
    void *queue = rd_kafka_queue_new(client);
    for (int partition = 0; partition < partitions; partition++)
        check(rd_kafka_consume_start_queue(topic, partition, 0, queue), "a start");
    message *got[AT_ONCE];
    double began_s = 0;
    for (long left = records, count; left; left -= count) {
        long wanted = !began_s ? 1 : left < AT_ONCE ? left : AT_ONCE;
        count = rd_kafka_consume_batch_queue(queue, TIMEOUT_MS, got, wanted);
        check(count <= 0, "a fetch");
        if (!began_s) began_s = now_s();
        for (long at = 0; at < count; at++) {
            check(got[at]->err, "a record");
            rd_kafka_message_destroy(got[at]);
        }
    }
    return records / (now_s() - began_s);
}

static void read_values(const char *path) {
    char line[512];
    FILE *file = fopen(path, "r");
    check(!file, path);
    for (; value_count < MAX_VALUES && fgets(line, sizeof line, file); value_count++) {
        sizes[value_count] = strlen(line) - 1;
        values[value_count] = strdup(line);
    }
}

/* `settings` ends with NULL. */
static void *open_client(int consumes, const char *bootstrap, char **settings) {
    void *conf = rd_kafka_conf_new();
    check(rd_kafka_conf_set(conf, "bootstrap.servers", bootstrap, text, sizeof text), "a setting");
    for (; *settings; settings++) {
        char *name = strtok(*settings, "=");
        check(rd_kafka_conf_set(conf, name, strtok(NULL, ""), text, sizeof text), "a setting");
    }
    if (!consumes) rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
    void *client = rd_kafka_new(consumes, conf, text, sizeof text);
    check(!client, "creating the client");
    return client;
}

typedef struct { char bootstrap[512], topic[512]; } target;

static void *produce_until_stopped(void *argument) {
    target *to = argument;
    void *client = open_client(0, to->bootstrap, (char *[]){NULL});
    void *topic = rd_kafka_topic_new(client, to->topic, NULL);
    for (long number = 1; is_running; number++) {
        send_value(client, topic, ANY_PARTITION, number);
        if (number % AT_ONCE == 0) rd_kafka_poll(client, 0);
    }
    check(rd_kafka_flush(client, TIMEOUT_MS), "the flush");
    rd_kafka_topic_destroy(topic);
    rd_kafka_destroy(client);
    return NULL;
}

static int neighbour(size_t value_bytes) {
    values[0] = calloc(value_bytes, 1), sizes[0] = value_bytes, value_count = 1;
    setlinebuf(stdout);
    char command[8];
    for (target to; scanf("%511s %511s", to.bootstrap, to.topic) == 2;) {
        pthread_t sender;
        is_running = 1;
        check(pthread_create(&sender, NULL, produce_until_stopped, &to), "starting a thread");
        do printf("%ld\n", delivered);
        while (scanf("%7s", command) == 1 && !strcmp(command, "count"));
        is_running = 0;
        pthread_join(sender, NULL);
        printf("%ld\n", delivered);
    }
    return 0;
}

int main(int argc, char **argv) {
    if (argc == 3 && !strcmp(argv[1], "neighbour")) return neighbour(atol(argv[2]));
    check(argc < 7, "reading the arguments");
    long partitions = atol(argv[4]), records = atol(argv[5]);
    int consumes = !strcmp(argv[1], "consume");
    read_values(argv[6]);
    void *client = open_client(consumes, argv[2], argv + 7);
    void *topic = rd_kafka_topic_new(client, argv[3], NULL);
    if (consumes) printf("%f\n", consume(client, topic, partitions, records));
    else printf("%f\n", (strcmp(argv[1], "lone") ? produce : lone)(client, topic, records));
    fflush(stdout);
    _exit(0); /* Closing the client would only take time. */
}
