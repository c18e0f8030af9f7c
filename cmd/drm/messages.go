package main

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/resources/websocket"
)

// tailCommand holds the state of one run of drm tail.
type tailCommand struct {
	nodeClient
	limit   limitFlag
	printed int
}

var errLimitReached = errors.New("--limit is reached")

func newTail(p process) *cobra.Command {
	o := &tailCommand{operator: newOperator(p)}
	cmd := &cobra.Command{
		Use:   "tail KIND/ID",
		Short: "Stream the messages of a resource",
		Long: "Print the messages of a feed, or the events that a webhook delivers, one per line, from whichever\n" +
			"node holds the resource. Moves and skipped messages are reported on standard error. A slow reader\n" +
			"never slows the resource; messages are skipped instead.\n\n" +
			"The command connects to the holder's --listen address, and needs the operate permission there.",
		Example: "  drm tail websocket/trades\n  drm tail websocket/trades --limit 10 -o json | jq .time",
		Args:    cobra.ExactArgs(1),
		RunE: o.forEachKey(func(ctx context.Context, key cluster.Key) error {
			if err := o.followResource(ctx, key); ctx.Err() == nil && !errors.Is(err, errLimitReached) {
				return err
			}
			return nil
		}),
	}
	o.operator.defineFlags(cmd.Flags())
	o.defineOutputFlag(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	o.limit.define(cmd.Flags(), control.NoLimit, "messages to print before exiting")
	return cmd
}

// followResource streams a resource's messages from its holder. It watches etcd in order to follow the resource when it
// moves.
func (c *tailCommand) followResource(ctx context.Context, key cluster.Key) error {
	caller, err := c.newCaller()
	if err != nil {
		return err
	}
	first, err := c.readReport(ctx, key)
	if err != nil {
		return err
	}
	var latest atomic.Pointer[cluster.ResourceInfo]
	latest.Store(&first.ResourceInfo)
	var watching sync.WaitGroup
	defer watching.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	watching.Go(func() {
		cancel(c.control.Watch(ctx, func(s *cluster.Snapshot) bool {
			info, _ := s.Resource(key)
			latest.Store(&info)
			return true
		}))
	})
	locate := func(context.Context) (cluster.ResourceInfo, error) {
		if info := latest.Load(); info.SpecRev != 0 {
			return *info, nil
		}
		return cluster.ResourceInfo{}, cluster.ErrNoResource
	}
	read := func(ctx context.Context, info cluster.ResourceInfo, emit func([]server.TailEvent) error) error {
		return server.ReadTail(ctx, caller, info, emit)
	}
	return server.Tail{Locate: locate, Read: read}.Run(ctx, c.printTailEvents)
}

// printTailEvents prints messages on standard output and notices on standard error. It returns errLimitReached after
// --limit messages.
func (c *tailCommand) printTailEvents(events []server.TailEvent) error {
	for _, e := range events {
		if e.Message == nil {
			c.warn(e.Detail)
			continue
		}
		if _, err := fmt.Fprintln(c.stdout, text.EscapeControls(c.formatMessage(e))); err != nil {
			return err
		}
		if shown := len(e.Text) + len(e.Binary); shown < e.Size {
			c.warn(fmt.Sprintf("the message above is truncated to %d of %d bytes", shown, e.Size))
		}
		c.printed++
		if c.printed == c.limit.n {
			return errLimitReached
		}
	}
	return nil
}

// formatMessage returns a message as JSON if --output is json, and otherwise as base64, compact JSON or plain text.
func (c *tailCommand) formatMessage(e server.TailEvent) string {
	var compact bytes.Buffer
	switch {
	case c.output == "json":
		line, _ := json.Marshal(e) // cannot fail: e was decoded from JSON
		return string(line)
	case e.Binary != nil:
		return "base64:" + base64.StdEncoding.EncodeToString(e.Binary)
	case json.Compact(&compact, []byte(e.Text)) == nil:
		return compact.String()
	}
	return e.Text
}

const (
	// maxSendBytes limits how much of standard input is read. It exceeds a node's limit, so the node reports an
	// oversized message.
	maxSendBytes = 2 << 20
	// sendTimeout limits a send or history request to a node.
	sendTimeout = 15 * time.Second
)

func newSend(p process) *cobra.Command {
	o := &nodeClient{operator: newOperator(p)}
	binary := false
	cmd := &cobra.Command{
		Use:   "send KIND/ID [TEXT]",
		Short: "Send a message on a websocket",
		Long: "Send TEXT, or standard input, on a websocket through the node that holds it. The command returns\n" +
			"when the message has been written to the connection. The node's --listen address must be reachable.",
		Example: "  drm send websocket/trades '{\"op\":\"subscribe\",\"args\":[\"btc\"]}'\n  drm send websocket/trades --binary < message.bin",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.parseKeyOfKind(args[0], websocket.Kind, "send")
			if err != nil {
				return err
			}
			message := []byte(args[len(args)-1])
			if len(args) == 1 {
				p.promptStdin("the message")
				if message, err = io.ReadAll(io.LimitReader(p.stdin, maxSendBytes)); err != nil {
					return withExitCode(exitError, fmt.Errorf("read message: %w", err))
				}
			}
			return o.withEtcd(func(ctx context.Context) error { return o.send(ctx, key, message, binary) })
		},
	}
	o.operator.defineFlags(cmd.Flags())
	o.nodeCredentials.defineFlags(cmd.Flags())
	cmd.Flags().BoolVar(&binary, "binary", false, "send a binary message instead of text")
	return cmd
}

// send requests the holder of a websocket to send message, and prints the node and epoch that sent it.
func (c *nodeClient) send(ctx context.Context, key cluster.Key, message []byte, binary bool) error {
	info, err := c.readReport(ctx, key)
	if err != nil {
		return err
	}
	if info.Holder == "" || info.Address == "" {
		return fmt.Errorf("no node holds %s; run drm explain %s for the reason", key, key)
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	caller, err := c.newCaller()
	if err != nil {
		return err
	}
	contentType := ""
	if binary {
		contentType = "application/octet-stream"
	}
	resp, err := caller.Send(ctx, info.ResourceInfo, contentType, message, "")
	if err != nil {
		return fmt.Errorf("call node %s at %s: %w", info.Holder, info.Address, err)
	}
	defer resp.Body.Close()
	var result struct {
		Node  string `json:"node"`
		Epoch string `json:"epoch"`
		Error string `json:"error"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&result); err != nil {
		return fmt.Errorf("read the response of node %s at %s (%s): %w", info.Holder, info.Address, resp.Status, err)
	}
	if resp.StatusCode != http.StatusOK {
		return errors.New(result.Error)
	}
	_, err = fmt.Fprintf(c.stdout, "%s: sent by %s under epoch %s\n", key, terminal.Sanitize(result.Node), terminal.Sanitize(result.Epoch))
	return err
}
