// Command tailrace appends lines to a stream, follows streams, and works on a pattern.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	pb "example.com/tailrace/gen/tailrace/v1"
	"google.golang.org/grpc/status"
)

const usage = `usage:
  go run . append STREAM             append each line of the input
  go run . tail STREAM OFFSET [END]  print records, and wait for more
  go run . work PATTERN NAME         share the records of many streams with other workers`

const appendTimeout = time.Minute

var errEnd = errors.New("the end offset is reached")

func main() {
	nodes := os.Getenv("TAILRACE_NODES")
	if nodes == "" {
		nodes = "http://127.0.0.1:8400,http://127.0.0.1:8410,http://127.0.0.1:8420"
	}
	client := NewClient(strings.Split(nodes, ","))
	defer client.Close()
	if file := os.Getenv("TAILRACE_TOKEN_FILE"); file != "" {
		// Something else keeps this file fresh, as Kubernetes does. Your program might ask its identity provider.
		client.NewToken = func(context.Context) (string, error) {
			token, err := os.ReadFile(file)
			return strings.TrimSpace(string(token)), err
		}
	}
	if err := run(client, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, explain(err))
		os.Exit(1)
	}
}

func run(client *Client, args []string) error {
	switch {
	case len(args) == 2 && args[0] == "append":
		return appendLines(client, args[1])
	case len(args) == 3 && args[0] == "tail":
		return printRecords(client, args[1], args[2], "0")
	case len(args) == 4 && args[0] == "tail":
		return printRecords(client, args[1], args[2], args[3])
	case len(args) == 3 && args[0] == "work":
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		return client.Work(ctx, args[1], args[2], handleRecord)
	}
	return errors.New(usage)
}

func appendLines(client *Client, stream string) error {
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		ctx, cancel := context.WithTimeout(context.Background(), appendTimeout)
		offset, err := client.Append(ctx, stream, &pb.Record{Value: lines.Bytes()})
		cancel()
		if err != nil {
			return err
		}
		fmt.Println(offset)
	}
	return lines.Err()
}

func printRecords(client *Client, stream, from, to string) error {
	start, err := strconv.ParseUint(from, 10, 64)
	if err != nil {
		return err
	}
	end, err := strconv.ParseUint(to, 10, 64)
	if err != nil {
		return err
	}
	err = client.Tail(context.Background(), stream, start, func(offset uint64, record *pb.Record) error {
		fmt.Printf("%d %s\n", offset, record.GetValue())
		if offset+1 == end {
			return errEnd
		}
		return nil
	})
	if err == errEnd {
		return nil
	}
	return err
}

// handleRecord is a stand-in for real work, with two kinds of failure.
func handleRecord(_ context.Context, stream string, received *pb.ReceivedRecord) error {
	value := string(received.GetRecord().GetValue())
	switch {
	case strings.HasPrefix(value, "fail"):
		return errors.New("the record asks for an error")
	case strings.HasPrefix(value, "crash"), strings.HasPrefix(value, "poison"):
		panic("the record asks for a crash")
	}
	_, err := fmt.Printf("%s %d %s\n", stream, received.GetOffset(), value)
	return err
}

// explain adds the node's details to an error: its reason and hint.
func explain(err error) string {
	detail := ErrorDetail(err)
	if detail == nil {
		return err.Error()
	}
	return fmt.Sprintf("%s: %s. %s", detail.GetReason(), status.Convert(err).Message(), detail.GetTodo())
}
