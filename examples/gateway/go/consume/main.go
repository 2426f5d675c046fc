// A member of a group. It handles one record at a time.
package main

import (
	"fmt"
	"iter"

	"example/gateway"
	pb "example/streamkeep/gateway/v1"
)

func bill(record *pb.Record) error {
	_, err := fmt.Printf("billed %s\n", record.Value)
	return err
}

func main() {
	join := &pb.Join{Topics: []string{"orders"}, MaxUnacked: 5, Kind: &pb.Join_Group{Group: "billing"}}
	gateway.Member(join, func(records iter.Seq[*pb.Record], answer func(*pb.ConsumeRequest)) error {
		for record := range records {
			if err := bill(record); err != nil {
				return err
			}
			answer(&pb.ConsumeRequest{Acks: []uint64{record.AckId}})
		}
		return nil
	})
}
