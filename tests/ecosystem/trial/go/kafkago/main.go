// Copies a topic with segmentio/kafka-go, as ../../older_clients.py describes.
//
// Usage: kafkago BOOTSTRAP TOPIC END_OFFSET
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"strings"

	"github.com/segmentio/kafka-go"
)

func main() {
	ctx, brokers, topic := context.Background(), strings.Split(os.Args[1], ","), os.Args[2]
	end, err := strconv.ParseInt(os.Args[3], 10, 64)
	check(err)

	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: topic, GroupID: topic, ErrorLogger: log.Default()})
	var copies []kafka.Message
	var last kafka.Message
	for last.Offset+1 < end {
		last, err = reader.FetchMessage(ctx)
		check(err)
		copies = append(copies, kafka.Message{Key: last.Key, Value: last.Value})
	}

	writer := kafka.Writer{Addr: kafka.TCP(brokers...), Topic: topic + "-copy", RequiredAcks: kafka.RequireAll}
	check(writer.WriteMessages(ctx, copies...))
	check(writer.Close())
	check(reader.CommitMessages(ctx, last))
	check(reader.Close())
}

func check(err error) {
	if err != nil {
		log.Panic(err)
	}
}
