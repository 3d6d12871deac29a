package main

import (
	"context"
	"log"
	"math/rand/v2"
	"strings"
	"time"

	pb "example.com/tailrace/gen/tailrace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	redeliveryDelayMs = 1000
	// If no node takes the outcome in this time, the record is delivered again.
	reportTimeout = 30 * time.Second
)

// Handler processes a record, which may have been delivered before. Its context ends with the lease.
type Handler func(ctx context.Context, stream string, record *pb.ReceivedRecord) error

// Work processes the streams of a pattern, each in order, until the context ends. All workers with this subscription's
// name share the records. Each leases one record at a time, so a record that crashes it affects no other.
func (c *Client) Work(ctx context.Context, pattern, name string, handle Handler) error {
	err := c.subscribe(ctx, pattern, name)
	for err == nil && ctx.Err() == nil {
		var lease *pb.ReceiveRecordsResponse
		if lease, err = c.receive(ctx, pattern, name); len(lease.GetRecords()) > 0 {
			// A worker that is told to stop finishes its record.
			err = c.process(context.WithoutCancel(ctx), pattern, name, lease, handle)
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// subscribe creates the subscription if it is missing. Only that needs the permission `configure`.
func (c *Client) subscribe(ctx context.Context, pattern, name string) error {
	const order = pb.PushOrder_PUSH_ORDER_STREAM
	return c.unary(ctx, func(ctx context.Context, node *grpc.ClientConn) error {
		subscriptions := pb.NewPushServiceClient(node)
		found, err := subscriptions.GetSubscription(ctx, &pb.GetSubscriptionRequest{Name: name})
		isMissing := ErrorDetail(err).GetReason() == pb.Reason_REASON_SUBSCRIPTION_NOT_FOUND
		// The order can't be changed, so for another one the node explains the conflict.
		if isMissing || err == nil && found.GetSubscription().GetOrder() != order {
			_, err = subscriptions.SetSubscription(ctx, &pb.SetSubscriptionRequest{
				Name: name, Streams: pattern, Pull: true, Order: order, From: &timestamppb.Timestamp{},
			})
		}
		return err
	})
}

func (c *Client) receive(ctx context.Context, pattern, name string) (lease *pb.ReceiveRecordsResponse, err error) {
	var id uint64
	err = c.unary(ctx, func(ctx context.Context, node *grpc.ClientConn) (err error) {
		consumers := pb.NewConsumerServiceClient(node)
		// The failed try may have leased a record, which would block its stream until the lease ends.
		if id != 0 {
			undo := &pb.ReleaseRecordsRequest{Stream: pattern, Group: name, ReceiveId: id}
			if _, err := consumers.ReleaseRecords(ctx, undo); err != nil {
				return err
			}
		}
		id = rand.Uint64()
		lease, err = consumers.ReceiveRecords(ctx, &pb.ReceiveRecordsRequest{
			Stream: pattern, Group: name, MaxRecords: 1, WaitMs: heartbeatMs, ReceiveId: id,
		})
		return err
	})
	return lease, err
}

func (c *Client) process(ctx context.Context, pattern, name string, lease *pb.ReceiveRecordsResponse, handle Handler) error {
	record := lease.Records[0]
	leased, cancel := context.WithTimeout(ctx, time.Duration(lease.LeaseMs)*time.Millisecond)
	defer cancel()
	failure := handle(leased, lease.Stream, record)
	if failure != nil {
		log.Printf("record %d of %s failed: %v", record.Offset, lease.Stream, failure)
	}

	ctx, cancel = context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	offsets := []uint64{record.Offset}
	err := c.unary(ctx, func(ctx context.Context, node *grpc.ClientConn) (err error) {
		if consumers := pb.NewConsumerServiceClient(node); failure == nil {
			_, err = consumers.AcknowledgeRecords(ctx, &pb.AcknowledgeRecordsRequest{
				Stream: pattern, Group: name, StreamId: &lease.StreamId, LeaseId: lease.LeaseId, Offsets: offsets,
			})
		} else {
			_, err = consumers.ReleaseRecords(ctx, &pb.ReleaseRecordsRequest{
				Stream: pattern, Group: name, StreamId: &lease.StreamId, LeaseId: lease.LeaseId, Offsets: offsets,
				DelayMs: redeliveryDelayMs, Error: strings.ToValidUTF8(failure.Error(), "?"),
			})
		}
		return err
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}
