package dev

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"time"

	"github.com/drm-cluster/drm/internal/term"
)

// ReceiveOptions are the flags of drm receive.
type ReceiveOptions struct {
	Listen, Secret string
	Answer         int
}

// Receive receives webhooks and prints them until ctx ends.
func Receive(ctx context.Context, o ReceiveOptions, out io.Writer) error {
	if o.Secret == "" {
		secret := make([]byte, 24)
		_, _ = rand.Read(secret) // it never fails
		o.Secret = "whsec_" + base64.StdEncoding.EncodeToString(secret)
	}
	r, err := startReceiver(o.Listen, o.Secret, o.Answer)
	if err != nil {
		return err
	}
	defer r.close()
	fmt.Fprintf(out, receiveHint, r.address, o.Secret, calledAs())
	quiet := time.NewTimer(time.Hour)
	defer quiet.Stop()
	for {
		select {
		case post := <-r.posts:
			fmt.Fprintln(out, term.Plain(post.String()))
			quiet.Reset(time.Second)
		case <-quiet.C:
			fmt.Fprintln(out, term.Plain(r.tally()))
		case <-ctx.Done():
			fmt.Fprintln(out, term.Plain(r.tally()))
			return nil
		}
	}
}

// receiveHint is what to do for a webhook to call the receiver, and to ask it about what is in doubt.
const receiveHint = `receiving at http://%[1]s/; to have it called for each event of the topic orders, and to publish one:
  %[3]s put webhook/shop '{"url":"http://%[1]s/","topics":["orders"],"signing":{"keys":[{"secret":"%[2]s"}]},` +
	`"in_doubt":"probe","probe":{"url":"http://%[1]s/seen/{id}"}}'
  %[3]s publish orders --data '{"n":1}'

`
