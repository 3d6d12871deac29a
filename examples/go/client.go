package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net/url"
	"slices"
	"time"

	pb "example.com/tailrace/gen/tailrace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

const (
	// A frozen node keeps its connections open, so the client leaves a node that is silent for this long.
	silenceMax = 3 * time.Second
	// An idle tail gets a heartbeat, and a worker an empty response, after this time.
	heartbeatMs = 1000
	retryPause  = 100 * time.Millisecond
)

var errSilent = status.Errorf(codes.DeadlineExceeded, "the node was silent for %v", silenceMax)

// Client calls one node of a cluster, and another one if that fails. It is not safe for concurrent use.
type Client struct {
	// NewToken returns an access token or a JWT. It is called before the first request, and whenever a node rejects the
	// token, which also ends a tail. Nil: requests have no token.
	NewToken func(context.Context) (string, error)

	token string
	// True until a node has accepted the token. If it is rejected before that, another one wouldn't help.
	isTokenNew  bool
	nodes       []string
	node        string
	hasReached  bool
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
	err := c.unary(ctx, func(ctx context.Context, node *grpc.ClientConn) (err error) {
		response, err = pb.NewLogServiceClient(node).Append(ctx, request)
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
// returns an error or the context ends. After a lost connection or an expired token it continues with the next record.
func (c *Client) Tail(ctx context.Context, stream string, offset uint64, handle func(uint64, *pb.Record) error) error {
	var streamID *uint64
	var failure error
	err := c.call(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		watchdog := time.AfterFunc(silenceMax, func() { cancel(errSilent) })
		defer watchdog.Stop()
		position := &pb.Position{At: &pb.Position_Offset{Offset: offset}}
		starts := []*pb.TailStart{{Stream: stream, StreamId: streamID, Start: position}}
		tail, err := pb.NewLogServiceClient(node).Tail(ctx, &pb.TailRequest{Streams: starts, HeartbeatMs: heartbeatMs})
		for err == nil {
			var frame *pb.TailResponse
			if frame, err = tail.Recv(); err != nil {
				break
			}
			watchdog.Stop()
			c.isTokenNew, c.hasReached = false, true
			if heartbeat := frame.GetHeartbeat(); heartbeat != nil {
				streamID = &heartbeat.StreamId
			}
			switch frame.GetEnd().GetReason() {
			case pb.TailEndReason_TAIL_END_REASON_CLOSED:
				return nil
			case pb.TailEndReason_TAIL_END_REASON_DELETED:
				return errors.New("the stream was deleted")
			}
			for _, record := range frame.GetBatch().GetRecords() {
				if failure = handle(offset, record); failure != nil {
					return nil
				}
				offset++
			}
			watchdog.Reset(silenceMax)
		}
		if context.Cause(ctx) == errSilent {
			return errSilent
		}
		return err
	})
	if err != nil {
		return err
	}
	return failure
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

// unary is like call, and gives each try a deadline.
func (c *Client) unary(ctx context.Context, request func(context.Context, *grpc.ClientConn) error) error {
	return c.call(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		ctx, cancel := context.WithTimeout(ctx, silenceMax)
		defer cancel()
		return request(ctx, node)
	})
}

// call retries a request until it succeeds, or fails with an error that any other node would return too.
func (c *Client) call(ctx context.Context, request func(context.Context, *grpc.ClientConn) error) error {
	for failures := 0; ; {
		node, err := c.connection()
		if err != nil {
			return err
		}
		authorized, err := c.withToken(ctx)
		if err != nil {
			return err
		}
		err = request(authorized, node)
		detail := ErrorDetail(err)
		switch code := status.Code(err); {
		case err == nil:
			c.isTokenNew, c.hasReached = false, true
			return nil
		case code == codes.Unauthenticated && c.NewToken != nil:
			c.token = ""
			if c.isTokenNew {
				return err
			}
		case detail.GetLeader().GetUrl() != "":
			c.node = detail.GetLeader().GetUrl()
		case code == codes.ResourceExhausted && detail.GetRetryAfterMs() > 0:
		// A node that stops ends tails with EOF.
		case code == codes.Unavailable || code == codes.DeadlineExceeded || err == io.EOF:
			// A wrong address or an untrusted certificate looks like an outage, but waiting won't end it.
			if failures++; failures == 2*len(c.nodes) && !c.hasReached {
				log.Printf("no node has answered yet, trying again: %v", err)
			}
			c.node = c.nodes[(slices.Index(c.nodes, c.node)+1)%len(c.nodes)]
			// The token may expire during the outage.
			c.isTokenNew = false
		default:
			return err
		}
		select {
		case <-time.After(max(retryPause, time.Duration(detail.GetRetryAfterMs())*time.Millisecond)):
		case <-ctx.Done():
			return err
		}
	}
}

func (c *Client) withToken(ctx context.Context) (context.Context, error) {
	if c.NewToken == nil {
		return ctx, nil
	}
	if c.token == "" {
		token, err := c.NewToken(ctx)
		if err != nil {
			return nil, fmt.Errorf("cannot get a token: %w", err)
		}
		c.token, c.isTokenNew = token, true
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+c.token), nil
}

func (c *Client) connection() (*grpc.ClientConn, error) {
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
		// Pings replace a connection whose node has lost power.
		pings := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, Timeout: 10 * time.Second})
		connection, err = grpc.NewClient(address.Host, grpc.WithTransportCredentials(security), pings)
		if err != nil {
			return nil, err
		}
		c.connections[c.node] = connection
	}
	return connection, nil
}
