// Follows a topic without a group, and keeps its place in a file.
package main

import (
	"context"
	"fmt"
	"log"
	"sync"

	"example/gateway"
	pb "example/streamkeep/gateway/v1"
)

func show(record *pb.Record) error {
	_, err := fmt.Printf("read %s\n", record.Value)
	return err
}

func main() {
	place, caughtUp := load(), sync.OnceFunc(func() { log.Print("caught up") })
	gateway.Serve(func(stopping context.Context) error {
		ctx, cancel := context.WithCancel(stopping)
		defer cancel()
		stream, err := gateway.Client.Read(ctx, &pb.ReadRequest{Topic: "orders", Start: place.Cursor})
		if err != nil {
			return err
		}
		for {
			response, err := stream.Recv()
			if err != nil {
				return err
			}
			for _, record := range response.Records {
				if record.Offset < place.Next[record.Partition] {
					continue
				}
				if stopping.Err() != nil {
					return nil
				}
				if err := show(record); err != nil {
					log.Print(err)
					return nil
				}
				place.Next[record.Partition] = record.Offset + 1
				place.save()
			}
			place.Cursor = response.Cursor
			place.save()
			if response.CaughtUp {
				caughtUp()
			}
		}
	})
}
