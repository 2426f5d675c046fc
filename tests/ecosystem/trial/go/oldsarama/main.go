// Copies a topic with sarama 1.38 and its default protocol version, as ../../older_clients.py describes.
//
// Usage: oldsarama BOOTSTRAP TOPIC END_OFFSET
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/Shopify/sarama"
)

// copier is a consumer group handler that copies the records before an offset and then calls done.
type copier struct {
	end      int64
	producer sarama.SyncProducer
	done     context.CancelFunc
}

func (*copier) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (*copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (c *copier) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	var copies []*sarama.ProducerMessage
	for message := range claim.Messages() {
		copied := &sarama.ProducerMessage{Topic: message.Topic + "-copy", Key: sarama.ByteEncoder(message.Key)}
		if message.Value != nil {
			copied.Value = sarama.ByteEncoder(message.Value)
		}
		copies = append(copies, copied)
		if message.Offset+1 == c.end {
			check(c.producer.SendMessages(copies))
			session.MarkMessage(message, "")
			c.done()
		}
	}
	return nil
}

func main() {
	sarama.Logger = log.Default()
	brokers, topic := strings.Split(os.Args[1], ","), os.Args[2]
	end, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)
	config := sarama.NewConfig()
	config.Net.MaxOpenRequests = 1
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true

	admin, err := sarama.NewClusterAdmin(brokers, config)
	check(err)
	topics, err := admin.ListTopics()
	check(err)
	if _, isSet := topics[topic].ConfigEntries["cleanup.policy"]; isSet != (topic == "compacted") {
		log.Panicf("the configs of %s are %v", topic, topics[topic].ConfigEntries)
	}
	check(admin.Close())

	producer, err := sarama.NewSyncProducer(brokers, config)
	check(err)
	group, err := sarama.NewConsumerGroup(brokers, topic, config)
	check(err)
	ctx, done := context.WithCancel(context.Background())
	for ctx.Err() == nil {
		check(group.Consume(ctx, []string{topic}, &copier{end: end, producer: producer, done: done}))
	}
	check(group.Close())
	check(producer.Close())
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
