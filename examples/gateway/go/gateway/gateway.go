// Package gateway has what the programs share: the connection, retries, signals and membership.
package gateway

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"log"
	"math"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	pb "example/streamkeep/gateway/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

// Client calls GATEWAY_ADDRESS. With GATEWAY_AUTHORIZATION, such as "Bearer ...", it uses TLS and logs in.
var Client = connect()

type login string

func (login) RequireTransportSecurity() bool { return true }

func (l login) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": string(l)}, nil
}

func connect() pb.GatewayServiceClient {
	options := []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}
	if value := os.Getenv("GATEWAY_AUTHORIZATION"); value != "" {
		options = []grpc.DialOption{grpc.WithTransportCredentials(credentials.NewTLS(nil)), grpc.WithPerRPCCredentials(login(value))}
	}
	options = append(options,
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second}))
	connection, err := grpc.NewClient(cmp.Or(os.Getenv("GATEWAY_ADDRESS"), "localhost:8083"), options...)
	if err != nil {
		log.Fatal(err)
	}
	return pb.NewGatewayServiceClient(connection)
}

func isRetriable(err error) bool {
	retriable := []codes.Code{codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Internal, codes.Unknown, codes.Canceled}
	return slices.Contains(retriable, status.Code(err)) && !strings.Contains(err.Error(), "larger than max")
}

// Retry repeats a call until it succeeds, or fails for good.
func Retry[T any](attempt func(context.Context) (T, error)) (T, error) {
	for ; ; time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		result, err := attempt(ctx)
		cancel()
		if !isRetriable(err) {
			return result, err
		}
		log.Print(err)
	}
}

// Serve repeats attempt until SIGTERM or Ctrl-C cancels its context. It outlasts a missing topic.
// attempt returns only its stream's error, and logs a handler's.
func Serve(attempt func(stopping context.Context) error) {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(stopping, stop) // A second signal ends the program at once.
	for stopping.Err() == nil {
		switch err := attempt(stopping); {
		case err == nil, stopping.Err() != nil && status.Code(err) == codes.Canceled:
		case isRetriable(err), status.Code(err) == codes.NotFound:
			log.Print(err)
		default:
			log.Fatal(err)
		}
		select {
		case <-stopping.Done():
		case <-time.After(time.Second):
		}
	}
}

// Member joins a group or a queue, and calls use with its records and a function that answers. When use returns, it leaves.
func Member(join *pb.Join, use func(records iter.Seq[*pb.Record], answer func(*pb.ConsumeRequest)) error) {
	host, _ := os.Hostname()
	join.ClientId = cmp.Or(join.ClientId, fmt.Sprintf("%s-%d", host, os.Getpid()))
	Serve(func(stopping context.Context) error {
		open, end := context.WithCancel(context.Background())
		defer end()
		stream, err := Client.Consume(open)
		if err != nil {
			return err
		}
		var sending sync.Mutex
		hasLeft := false
		answer := func(request *pb.ConsumeRequest) {
			sending.Lock()
			defer sending.Unlock()
			if !hasLeft {
				stream.Send(request) // If it fails, Recv returns the reason.
			}
		}
		answer(&pb.ConsumeRequest{Join: join})
		defer context.AfterFunc(stopping, func() { answer(&pb.ConsumeRequest{Drain: true}) })()
		arrived, used := make(chan *pb.Record, cmp.Or(join.MaxUnacked, 100)), make(chan struct{})
		go func() {
			defer close(used)
			if err := use(records(stopping, open, arrived, answer), answer); err != nil {
				log.Print(err)
			}
			sending.Lock()
			defer sending.Unlock()
			hasLeft = true
			stream.CloseSend() // The gateway stores the acks, and gives the other records to other members.
		}()
		err = receive(stream, arrived)
		end()
		select {
		case <-used:
		case <-time.After(10 * time.Second): // A handler that hangs must not keep the member from joining again.
		}
		return err
	})
}

// records yields what has arrived. After a signal, it hands a queue's jobs back until the others are finished.
func records(stopping, open context.Context, arrived <-chan *pb.Record, answer func(*pb.ConsumeRequest)) iter.Seq[*pb.Record] {
	return func(yield func(*pb.Record) bool) {
		for {
			select {
			case <-open.Done():
				return
			case record := <-arrived:
				if stopping.Err() != nil && record.JobId != "" {
					answer(&pb.ConsumeRequest{Postpones: []*pb.Postpone{{AckId: record.AckId}}})
				} else if stopping.Err() != nil || open.Err() != nil || !yield(record) {
					return
				}
			}
		}
	}
}

// receive never waits for the channel, which has room for all unacknowledged records.
func receive(stream pb.GatewayService_ConsumeClient, arrived chan<- *pb.Record) error {
	for {
		response, err := stream.Recv()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		for _, record := range response.Records {
			arrived <- record
		}
	}
}
