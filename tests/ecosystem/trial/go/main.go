// Copies the topic "orders" with sarama, as ../clients.py describes.
//
// Usage: sarama BOOTSTRAP idempotent|transactional COUNT
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/IBM/sarama"
	// Keeps franz-go in go.mod, so that ../franz_go.py can compile its tests in this module.
	_ "github.com/twmb/franz-go/pkg/kgo"
)

const batchSize = 200

// copier is a consumer group handler that copies a fixed number of records and then calls done.
type copier struct {
	mode     string
	producer sarama.SyncProducer
	done     context.CancelFunc

	mutex     sync.Mutex // Claims are consumed concurrently, but a producer has one transaction at a time.
	remaining int
}

func (*copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *copier) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	var batch []*sarama.ConsumerMessage
	for message := range claim.Messages() {
		batch = append(batch, message)
		if len(batch) == batchSize || message.Offset+1 == claim.HighWaterMarkOffset() {
			c.copy(session, batch)
			batch = nil
		}
	}
	return nil
}

func (c *copier) copy(session sarama.ConsumerGroupSession, batch []*sarama.ConsumerMessage) {
	c.mutex.Lock()
	defer c.mutex.Unlock()
	last := batch[len(batch)-1]
	if c.producer.IsTransactional() {
		for _, end := range []func() error{c.producer.AbortTxn, c.producer.CommitTxn} {
			check(c.producer.BeginTxn())
			check(c.producer.SendMessages(copiesOf(batch, c.mode)))
			check(c.producer.AddMessageToTxn(last, c.mode, nil))
			check(end())
		}
	} else {
		check(c.producer.SendMessages(copiesOf(batch, c.mode)))
		session.MarkMessage(last, "")
	}
	if c.remaining -= len(batch); c.remaining <= 0 {
		c.done()
	}
}

func copiesOf(batch []*sarama.ConsumerMessage, topic string) (copies []*sarama.ProducerMessage) {
	for _, message := range batch {
		copied := &sarama.ProducerMessage{
			Topic:     topic,
			Partition: message.Partition,
			Key:       sarama.ByteEncoder(message.Key),
			Value:     sarama.ByteEncoder(message.Value),
			Timestamp: message.Timestamp,
		}
		for _, header := range message.Headers {
			copied.Headers = append(copied.Headers, *header)
		}
		copies = append(copies, copied)
	}
	return copies
}

// newConfig uses sarama's default protocol version for transactions, and its newest one otherwise.
func newConfig(mode string) *sarama.Config {
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	if mode == "transactional" {
		config.Producer.Transaction.ID = "sarama"
		config.Producer.Compression = sarama.CompressionSnappy
		config.Consumer.Offsets.AutoCommit.Enable = false
	} else {
		config.Version = sarama.MaxVersion
		config.Producer.Compression = sarama.CompressionZSTD
	}
	return config
}

func main() {
	sarama.Logger = log.Default()
	brokers, mode := strings.Split(os.Args[1], ","), os.Args[2]
	count, err := strconv.Atoi(os.Args[3])
	check(err)
	config := newConfig(mode)

	admin, err := sarama.NewClusterAdmin(brokers, config)
	check(err)
	check(admin.CreateTopic(mode, &sarama.TopicDetail{NumPartitions: 3, ReplicationFactor: 3}, false))
	check(admin.Close())

	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroup(brokers, mode, config)
	check(err)
	ctx, done := context.WithCancel(context.Background())
	handler := &copier{mode: mode, producer: producer, done: done, remaining: count}
	for ctx.Err() == nil {
		check(group.Consume(ctx, []string{"orders"}, handler))
	}
	check(group.Close())
	check(producer.Close())
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
