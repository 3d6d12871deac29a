package main

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net/url"
	"time"

	pb "example.com/tailrace/gen/tailrace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

const (
	answerTimeout = 10 * time.Second
	retryPause    = 100 * time.Millisecond
)

// Client calls one node of a cluster, and another one if that fails. It is not safe for concurrent use.
type Client struct {
	nodes       []string
	node        string
	tries       int
	connections map[string]*grpc.ClientConn
	producers   map[string]*pb.Producer
}

// NewClient takes the URLs of the nodes, such as http://127.0.0.1:8400. A subset of the nodes is enough.
func NewClient(nodes []string) *Client {
	return &Client{
		nodes:       nodes,
		node:        nodes[0],
		connections: map[string]*grpc.ClientConn{},
		producers:   map[string]*pb.Producer{},
	}
}

// Close ends the connections.
func (c *Client) Close() {
	for _, connection := range c.connections {
		connection.Close()
	}
}

// Append stores a record and returns its offset. If a response is lost, the record is sent again until the context
// ends. The producer makes sure that it is stored once.
func (c *Client) Append(ctx context.Context, stream string, record *pb.Record) (uint64, error) {
	producer := c.producers[stream]
	if producer == nil {
		producer = &pb.Producer{Id: make([]byte, 16)}
		rand.Read(producer.Id)
		c.producers[stream] = producer
	}
	request := &pb.AppendRequest{
		Stream:   stream,
		Records:  []*pb.Record{record},
		Producer: producer,
		// A follower returns the leader's address, and the client connects there. By default, it would forward the request.
		Routing: pb.Routing_ROUTING_REFUSE,
	}
	var response *pb.AppendResponse
	err := c.call(ctx, func(log pb.LogServiceClient) (err error) {
		ctx, cancel := context.WithTimeout(ctx, answerTimeout)
		defer cancel()
		response, err = log.Append(ctx, request)
		return err
	})
	if err != nil {
		// The record may still be on its way. The next append uses a higher epoch, which fences off this attempt.
		producer.Epoch++
		producer.Sequence = 0
		return 0, err
	}
	producer.Sequence++
	return response.GetStartOffset(), nil
}

// Tail calls handle for each record from an offset on, and waits for new ones, until the stream is closed, handle
// returns an error or the context ends. After a lost connection it continues with the next record.
func (c *Client) Tail(ctx context.Context, stream string, offset uint64, handle func(uint64, *pb.Record) error) error {
	return c.call(ctx, func(log pb.LogServiceClient) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		start := &pb.TailStart{Stream: stream, Start: &pb.Position{At: &pb.Position_Offset{Offset: offset}}}
		tail, err := log.Tail(ctx, &pb.TailRequest{Streams: []*pb.TailStart{start}})
		for err == nil {
			var frame *pb.TailResponse
			if frame, err = tail.Recv(); err != nil {
				break
			}
			switch frame.GetEnd().GetReason() {
			case pb.TailEndReason_TAIL_END_REASON_CLOSED:
				return nil
			case pb.TailEndReason_TAIL_END_REASON_DELETED:
				return errors.New("the stream was deleted")
			}
			for _, record := range frame.GetBatch().GetRecords() {
				if err := handle(offset, record); err != nil {
					return err
				}
				offset++
			}
		}
		return err
	})
}

// ErrorDetail returns the details that the node attached to an error, or nil for connection and proxy errors.
func ErrorDetail(err error) *pb.ErrorDetail {
	for _, detail := range status.Convert(err).Details() {
		if detail, ok := detail.(*pb.ErrorDetail); ok {
			return detail
		}
	}
	return nil
}

// call retries a request until it succeeds, or fails with an error that any other node would return too.
func (c *Client) call(ctx context.Context, request func(pb.LogServiceClient) error) error {
	for {
		log, err := c.log()
		if err == nil {
			err = request(log)
		}
		if err == nil || !isPassing(err) {
			return err
		}
		if leader := ErrorDetail(err).GetLeader().GetUrl(); leader != "" {
			c.node = leader
		} else {
			c.tries++
			c.node = c.nodes[c.tries%len(c.nodes)]
		}
		select {
		case <-time.After(retryPause):
		case <-ctx.Done():
			return err
		}
	}
}

// isPassing reports whether the connection failed or the node can't serve the request now. A node that stops ends tails
// with EOF.
func isPassing(err error) bool {
	code := status.Code(err)
	return err == io.EOF || code == codes.Unavailable || code == codes.DeadlineExceeded
}

func (c *Client) log() (pb.LogServiceClient, error) {
	connection := c.connections[c.node]
	if connection == nil {
		address, err := url.Parse(c.node)
		if err != nil {
			return nil, err
		}
		security := insecure.NewCredentials()
		if address.Scheme == "https" {
			security = credentials.NewTLS(nil)
		}
		// Without pings, a tail doesn't notice that its node has lost power.
		pings := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second})
		connection, err = grpc.NewClient(address.Host, grpc.WithTransportCredentials(security), pings)
		if err != nil {
			return nil, err
		}
		c.connections[c.node] = connection
	}
	return pb.NewLogServiceClient(connection), nil
}
