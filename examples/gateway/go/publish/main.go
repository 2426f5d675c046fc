// Publishes a record.
package main

import (
	"context"
	"fmt"
	"log"

	"example/gateway"
	pb "example/streamkeep/gateway/v1"
)

func main() {
	records := []*pb.NewRecord{{Key: []byte("ben"), Value: []byte("rice")}}
	response, err := gateway.Retry(func(ctx context.Context) (*pb.PublishResponse, error) {
		return gateway.Client.Publish(ctx, &pb.PublishRequest{Topic: "orders", Records: records})
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("stored at offset", response.Positions[0].Offset)
}
