// Command outbox relays the messages in an outbox to an HTTP receiver, in order and at least once. The relay is a
// singleton: one of the running copies is active, and the others stand by.
//
// Start etcd (or drm dev), add a message, and then run the relay in several terminals:
//
//	echo '{"order": 1}' >> outbox.jsonl
//	go run ./examples/outbox -outbox outbox.jsonl -to http://localhost:8000/messages
//
// An append-only file, with one message on each line, stands in for the outbox table of a database.
//
// The receiver must do two things. It ignores an Idempotency-Key that it has seen, because a crash can repeat the last
// message. It rejects a Fencing-Token below the highest that it has seen, because a request of a former relay can
// arrive late.
package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/drm-cluster/drm"
)

var (
	outboxPath  = flag.String("outbox", "outbox.jsonl", "file with one JSON message on each line")
	receiverURL = flag.String("to", "http://localhost:8000/messages", "URL to post the messages to")
)

var client = &http.Client{
	Timeout: 10 * time.Second,
	// Following a redirect could turn the POST into a GET, which would lose the message.
	CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
}

func main() {
	flag.Parse()
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	node, err := drm.Open(ctx, drm.Options{})
	if err != nil {
		return err
	}
	defer node.Close()
	node.Singleton("outbox", relayMessages)
	return node.Run(ctx)
}

// relayMessages runs in exactly one process. After an error, drm calls it again with a backoff.
func relayMessages(ctx context.Context, r *drm.Resource) error {
	var offset int64
	if err := r.Load(ctx, "offset", &offset); err != nil {
		return err
	}
	for ctx.Err() == nil {
		message, err := awaitMessage(ctx, offset)
		if err != nil {
			return err
		}
		if err := postMessage(ctx, message, offset, r.Epoch); err != nil {
			return err
		}
		// Save after the receiver has the message, so that a crash repeats it instead of losing it.
		offset += int64(len(message))
		if err := r.Save(ctx, "offset", offset); err != nil {
			return err
		}
	}
	return nil
}

// awaitMessage waits until the outbox has a complete line at offset, and returns that line.
func awaitMessage(ctx context.Context, offset int64) ([]byte, error) {
	file, err := os.Open(*outboxPath)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	for {
		if _, err := file.Seek(offset, io.SeekStart); err != nil {
			return nil, err
		}
		if line, err := bufio.NewReader(file).ReadBytes('\n'); !errors.Is(err, io.EOF) {
			return line, err
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// postMessage returns nil once the receiver has accepted the message.
func postMessage(ctx context.Context, message []byte, offset, epoch int64) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, *receiverURL, bytes.NewReader(message))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", strconv.FormatInt(offset, 10))
	req.Header.Set("Fencing-Token", strconv.FormatInt(epoch, 10))
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("post the message at offset %d: %s", offset, resp.Status)
	}
	return nil
}
