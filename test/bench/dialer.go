//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"

	"github.com/drm-cluster/drm/test/recorder"
)

// dialAtOnce is how many connections a dialer opens at a time.
const dialAtOnce = 64

// dial is what programs do that merely open websockets: at the first line of their input so many, and then no more than
// to hold them.
func dial(args []string) error {
	name, address := args[0], args[1]
	n, err := strconv.Atoi(args[2])
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	fmt.Println("ready")
	input := bufio.NewReader(os.Stdin)
	if _, err := input.ReadString('\n'); err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	var group sync.WaitGroup
	errs := make([]error, dialAtOnce)
	open := make([]*websocket.Conn, n) // what nobody refers to would be closed with the garbage
	for first := range dialAtOnce {
		group.Go(func() {
			for i := first; i < n && errs[first] == nil; i += dialAtOnce {
				open[i], _, errs[first] = websocket.DefaultDialer.Dial(recorder.URL(address, fmt.Sprint(name, i)), http.Header{"drm-fence": {"1"}})
			}
		})
	}
	group.Wait()
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	_, _ = input.ReadString('\n') // ends with whoever started it
	runtime.KeepAlive(open)
	return nil
}

// merelyDialled returns how long two idle programs take to open so many websockets together.
func (s *stage) merelyDialled(ctx context.Context, n int) (time.Duration, error) {
	var dialers []*helper
	for i, share := range []int{n / 2, n - n/2} {
		h, _, err := startListener(roleDialer, fmt.Sprintf("d%d-", i), s.seen.Address, strconv.Itoa(share))
		if err != nil {
			return 0, err
		}
		defer h.close()
		dialers = append(dialers, h)
	}
	if err := s.settle(ctx); err != nil {
		return 0, err
	}
	began := time.Now()
	for _, h := range dialers {
		if _, err := fmt.Fprintln(h.stdin, "go"); err != nil {
			return 0, fmt.Errorf("start to dial: %w", err)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	if err := s.seen.Wait(ctx, s.n+n, 0); err != nil { // by the recorder, as after a kill
		return 0, fmt.Errorf("wait for websockets to be dialled: %w", err)
	}
	return time.Since(began), nil
}
