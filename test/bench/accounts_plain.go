//go:build linux

package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/internal/testing/provider"
)

// timePlainClients returns how long some idle processes take to connect n accounts between them, and then disconnects
// those. The accounts log in first if logsIn is set; after a failover, drm doesn't.
func (a *accountStage) timePlainClients(ctx context.Context, n, processes int, logsIn bool) (time.Duration, error) {
	var clients []*helper
	closeClients := func() error {
		for _, h := range clients {
			h.close()
		}
		clients = nil
		return nil
	}
	defer closeClients() //nolint:errcheck // it returns nil
	for i := range processes {
		p := a.providers[i%len(a.providers)]
		h, _, err := startListener(roleClient, p.Address, p.CAFile, strconv.Itoa((n+i)/processes), strconv.FormatBool(logsIn))
		if err != nil {
			return 0, err
		}
		clients = append(clients, h)
	}
	took, err := a.timeConnections(ctx, n, n, func() (err error) {
		for _, h := range clients {
			_, failed := fmt.Fprintln(h.stdin, "go")
			err = errors.Join(err, failed)
		}
		return err
	})
	if err == nil {
		_, err = a.timeConnections(ctx, 0, 0, closeClients)
	}
	return took, err
}

// runPlainClient is the baseline that makes the token requests and handshakes of accounts, dialConcurrency at a time,
// and stores nothing. It begins after the first line on standard input, and holds the connections until the input is
// closed. args are the provider's address and CA file, a count, and whether to log in.
func runPlainClient(args []string) error {
	site, logsIn := provider.Site{Address: args[0], CAFile: args[1]}, args[3] == "true"
	n, countErr := strconv.Atoi(args[2])
	client, err := site.NewClient()
	if err := errors.Join(countErr, err); err != nil {
		return err
	}
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	if _, err := input.ReadString('\n'); err != nil {
		return fmt.Errorf("wait for the start: %w", err)
	}
	dialer := websocket.Dialer{TLSClientConfig: client.Transport.(*http.Transport).TLSClientConfig}
	var group sync.WaitGroup
	open := make([]*websocket.Conn, n) // the GC would close unreferenced connections
	for first := range dialConcurrency {
		group.Go(func() {
			for i := first; i < n; i += dialConcurrency {
				id := rand.Text()
				token, err := strings.Repeat(id, 30), error(nil)
				if logsIn {
					token, err = requestToken(client, site, id)
					exitOnError(err)
				}
				open[i], _, err = dialer.Dial(site.URL("ws", "/ws/"+id), http.Header{"Authorization": {"Bearer " + token}})
				exitOnError(err)
			}
		})
	}
	group.Wait()
	_, _ = input.ReadString('\n') // returns when the parent exits
	runtime.KeepAlive(open)
	return nil
}

// requestToken spends the first refresh token of an account, and returns its access token.
func requestToken(client *http.Client, site provider.Site, id string) (string, error) {
	form := url.Values{"grant_type": {"refresh_token"}, "refresh_token": {id + ".0"}, "client_id": {"app"}, "client_secret": {"mock-secret"}}
	response, err := client.PostForm(site.URL("http", "/token"), form) //nolint:noctx // the process ends with the benchmark
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	var grant struct {
		AccessToken string `json:"access_token"`
	}
	err = json.NewDecoder(response.Body).Decode(&grant)
	return grant.AccessToken, err
}
