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

// An error that is no gRPC status, such as a handler's, has the code Unknown.
var retriable = []codes.Code{codes.Unavailable, codes.ResourceExhausted, codes.DeadlineExceeded, codes.Internal, codes.Unknown, codes.Canceled}

// Retry repeats a call until it succeeds, or fails for good.
func Retry[T any](attempt func(context.Context) (T, error)) (T, error) {
	for ; ; time.Sleep(500 * time.Millisecond) {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		result, err := attempt(ctx)
		cancel()
		if !slices.Contains(retriable, status.Code(err)) {
			return result, err
		}
		log.Print(err)
	}
}

// Serve repeats attempt until SIGTERM or Ctrl-C cancels its context. It outlasts a failed handler and a missing topic.
func Serve(attempt func(stopping context.Context) error) {
	stopping, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, os.Interrupt)
	context.AfterFunc(stopping, stop) // A second signal ends the program at once.
	for stopping.Err() == nil {
		switch err := attempt(stopping); {
		case err == nil, stopping.Err() != nil && status.Code(err) == codes.Canceled:
		case slices.Contains(retriable, status.Code(err)), status.Code(err) == codes.NotFound:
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
		open, end := context.WithCancelCause(context.Background())
		defer end(nil)
		stream, err := Client.Consume(open)
		if err != nil {
			return err
		}
		var sending sync.Mutex
		answer := func(request *pb.ConsumeRequest) {
			sending.Lock()
			defer sending.Unlock()
			stream.Send(request) // If it fails, Recv returns the reason.
		}
		answer(&pb.ConsumeRequest{Join: join})
		arrived := make(chan *pb.Record, cmp.Or(join.MaxUnacked, 100))
		go func() { end(receive(stream, arrived)) }()
		err = use(func(yield func(*pb.Record) bool) {
			for {
				select {
				case record := <-arrived:
					if stopping.Err() == nil && open.Err() == nil && yield(record) {
						continue
					}
				case <-stopping.Done():
				case <-open.Done():
				}
				return
			}
		}, answer)
		stream.CloseSend() // The gateway stores the acks, and gives the other records to other members.
		<-open.Done()
		if failure := context.Cause(open); failure != io.EOF {
			return failure
		}
		return err
	})
}

// receive never waits for the channel, which has room for all unacknowledged records.
func receive(stream pb.GatewayService_ConsumeClient, arrived chan<- *pb.Record) error {
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		for _, record := range response.Records {
			arrived <- record
		}
	}
}
