// A worker of a queue. It runs up to ten jobs at a time.
package main

import (
	"fmt"
	"iter"
	"log"

	"example/gateway"
	pb "example/streamkeep/gateway/v1"
)

func ship(job *pb.Record) error {
	_, err := fmt.Printf("shipped %s\n", job.Value)
	return err
}

func main() {
	join := &pb.Join{Topics: []string{"orders"}, MaxUnacked: 10, Kind: &pb.Join_Queue{Queue: "shipping"}}
	gateway.Member(join, func(jobs iter.Seq[*pb.Record], answer func(*pb.ConsumeRequest)) error {
		for job := range jobs {
			go func() {
				if err := ship(job); err != nil {
					log.Print(err)
					reason := string([]rune(err.Error())) // A message with invalid UTF-8 could not be sent.
					answer(&pb.ConsumeRequest{Retries: []*pb.Retry{{AckId: job.AckId, Reason: reason}}})
				} else {
					answer(&pb.ConsumeRequest{Acks: []uint64{job.AckId}})
				}
			}()
		}
		return nil
	})
}
