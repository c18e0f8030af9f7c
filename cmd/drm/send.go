package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/resources/websocket"
)

const (
	// maxSend is how much of the standard input is read: more than a node takes, which then says so.
	maxSend = 2 << 20
	// sendTimeout is how long the holder may take.
	sendTimeout = 15 * time.Second
)

func newSend(p process) *cobra.Command {
	o := &sender{operator: newOperator(p)}
	binary := false
	cmd := &cobra.Command{
		Use:   "send KIND/ID [TEXT]",
		Short: "Send a message on a websocket that is held",
		Long: "Send a message to the other side of a websocket, by the node that holds it: the text given, or else the standard input.\n" +
			"It returns when the message is written to the connection. The node's --listen address must be within reach.",
		Example: "  drm send websocket/trades '{\"op\":\"subscribe\",\"args\":[\"btc\"]}'\n  drm send websocket/trades --binary < message.bin",
		Args:    cobra.RangeArgs(1, 2),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.keyOfKind(args[0], websocket.Kind, "send")
			if err != nil {
				return err
			}
			message := []byte(args[len(args)-1])
			if len(args) == 1 {
				p.await("the message")
				if message, err = io.ReadAll(io.LimitReader(p.stdin, maxSend)); err != nil {
					return exits(exitError, fmt.Errorf("read message: %w", err))
				}
			}
			return o.do(func(ctx context.Context) error { return o.send(ctx, key, message, binary) })
		},
	}
	o.operator.define(cmd.Flags())
	o.credentials.define(cmd.Flags())
	cmd.Flags().BoolVar(&binary, "binary", false, "send a binary message, not text")
	return cmd
}

// sender is an operator who calls a node itself.
type sender struct {
	*operator
	credentials
}

// send has the holder of a websocket send a message.
func (o *sender) send(ctx context.Context, key cluster.Key, message []byte, binary bool) error {
	info, err := o.report(ctx, key)
	if err != nil {
		return err
	}
	if info.Holder == "" || info.Address == "" {
		return fmt.Errorf("nobody holds %s now; drm explain %s says why", key, key)
	}
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	caller, err := o.caller()
	if err != nil {
		return err
	}
	sort := ""
	if binary {
		sort = "application/octet-stream"
	}
	answer, err := caller.Send(ctx, info.ResourceInfo, sort, message, "")
	if err != nil {
		return fmt.Errorf("ask node %s at %s: %w", info.Holder, info.Address, err)
	}
	defer answer.Body.Close()
	var said struct {
		Node  string `json:"node"`
		Epoch string `json:"epoch"`
		Error string `json:"error"`
	}
	if err := json.NewDecoder(answer.Body).Decode(&said); err != nil {
		return fmt.Errorf("read the answer of node %s at %s (%s): %w", info.Holder, info.Address, answer.Status, err)
	}
	if answer.StatusCode != http.StatusOK {
		return errors.New(said.Error)
	}
	_, err = fmt.Fprintf(o.stdout, "%s: sent by %s under epoch %s\n", key, term.Plain(said.Node), term.Plain(said.Epoch))
	return err
}
