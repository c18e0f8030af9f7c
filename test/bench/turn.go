//go:build linux

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// turnLoad is the work of one turn. It returns the number of messages, polls or seconds that share the CPU time.
type turnLoad func(context.Context, *contestant) (units float64, err error)

func passTurnMessages(ctx context.Context, c *contestant) (float64, error) {
	count := c.countTurnMessages(c.n)
	err := c.passMessages(ctx, count)
	if err == nil && c.lifelike {
		err = sleep(ctx, 500*time.Millisecond) // for the last response
	}
	if err == nil && c.source == fromEvents {
		err = sleep(ctx, 300*time.Millisecond) // outcomes are stored after the delivery
	}
	return float64(count), err
}

func countPolls(ctx context.Context, c *contestant) (float64, error) {
	before := c.remote.polls.Load()
	err := sleep(ctx, 2*pollInterval)
	polls := c.remote.polls.Load() - before
	if err == nil && polls == 0 {
		err = errors.New("polling has stopped")
	}
	return float64(polls), err
}

func stayIdle(ctx context.Context, c *contestant) (float64, error) {
	began := time.Now()
	err := sleep(ctx, c.idleFor)
	return time.Since(began).Seconds(), err
}

// checkPolledMessages returns an error unless the output has a message for each new body. Changing bodies keep coming,
// so there may be one poll under way for each URL.
func (c *contestant) checkPolledMessages(ctx context.Context) error {
	if !c.changing {
		return c.awaitExactly(ctx, c.n)
	}
	if polls, arrived := int(c.remote.polls.Load()), int(c.remote.arrived.Load()); arrived < polls-c.n {
		return fmt.Errorf("%d polls gave only %d messages", polls, arrived)
	}
	return nil
}

// passMessages sends count messages, and waits until exactly those that pass the filter have arrived.
func (c *contestant) passMessages(ctx context.Context, count int) error {
	send := c.sendAtRate
	if c.source == fromEvents {
		send = c.publishEvents
	} else if c.rate == 0 {
		send = c.sendAtFullSpeed
	}
	if err := send(ctx, count); err != nil {
		return fmt.Errorf("send messages: %w", err)
	}
	c.expected += c.countPassing(count)
	return c.awaitExactly(ctx, c.expected)
}

// countPassing returns how many of the sent messages pass the filter.
func (w *workload) countPassing(sent int) int {
	if w.shaped {
		return sent / 2
	}
	return sent
}

// awaitAtLeast waits until count messages have arrived since the start. It asks rarely, since asking costs Redis time.
func (c *contestant) awaitAtLeast(ctx context.Context, count int) (arrived int, err error) {
	err = waitAtInterval(ctx, 20*time.Millisecond, "messages", func() (bool, error) {
		arrived, err = c.countArrived()
		return arrived >= count, err
	})
	if err != nil {
		return 0, fmt.Errorf("%w; %d of %d came", err, arrived, count)
	}
	return arrived, nil
}

func (c *contestant) awaitExactly(ctx context.Context, count int) error {
	arrived, err := c.awaitAtLeast(ctx, count)
	if arrived > count {
		return fmt.Errorf("%d messages came instead of %d", arrived, count)
	}
	return err
}

// sendAtFullSpeed sends messages on one websocket, many in each write, so that the reader sets the pace.
// count must be a multiple of 200.
func (c *contestant) sendAtFullSpeed(ctx context.Context, count int) (err error) {
	const perWrite = 200
	var frames []byte
	for i := range perWrite {
		frames = appendFrame(frames, i)
	}
	feed := c.remote.listFeeds()[0]
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = feed.Close() })()
	for sent := 0; sent < count && err == nil; sent += perWrite {
		_, err = feed.Write(frames)
	}
	return cmp.Or(ctx.Err(), err)
}

// sendAtRate sends one message per write, on each websocket in turn. It pauses while a quarter of the websockets have a
// message under way. Otherwise a starved contestant would read several at once, and seem cheaper.
func (c *contestant) sendAtRate(ctx context.Context, count int) error {
	feeds, arrived := c.remote.listFeeds(), c.expected
	var frame []byte
	return callAtRate(count, c.rate*c.n, func(i int) (err error) {
		if due := c.expected + c.countPassing(i-len(feeds)/4); arrived < due {
			if arrived, err = c.awaitAtLeast(ctx, due); err != nil {
				return err
			}
		}
		feed, round := i%len(feeds), i/len(feeds)
		frame = appendFrame(frame[:0], feed+round) // the sides alternate on each websocket, and among them
		_, err = feeds[feed].Write(frame)
		return err
	})
}

// publishEvents publishes events in batches, two batches at a time, or else singly at c.eventRate.
func (c *contestant) publishEvents(ctx context.Context, count int) error {
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	size, rate, slots := eventBatch, 1000, make(chan struct{}, 2)
	if c.eventRate > 0 {
		size, rate, slots = 1, c.eventRate, make(chan struct{}, 16)
	}
	var publishing sync.WaitGroup
	err := callAtRate(count/size, rate, func(batch int) error {
		slots <- struct{}{}
		publishing.Go(func() {
			defer func() { <-slots }()
			events := make([]json.RawMessage, size)
			for i := range events {
				if events[i] = appendMessage(nil, batch*size+i, time.Now()); c.lifelike {
					events[i] = enlargeMessage(events[i], batch)
				}
			}
			if err := c.publish(ctx, rand.N(c.n), events); err != nil {
				fail(err)
			}
		})
		return ctx.Err()
	})
	publishing.Wait()
	return cmp.Or(context.Cause(ctx), err)
}

// publishClient closes idle connections before a server does, which would fail a POST.
var publishClient = &http.Client{Transport: &http.Transport{IdleConnTimeout: 2 * time.Second}, Timeout: waitTimeout}

// postJSON sends value, and returns an error unless the server accepts it.
func postJSON(ctx context.Context, url, contentType string, value any) error {
	body, err := json.Marshal(value)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", contentType)
	response, err := publishClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return fmt.Errorf("post to %s: %s: %.200s", url, response.Status, text)
	}
	return err
}

// callAtRate calls do count times, rate times a second, until it fails. After a stall it doesn't catch up, which would
// make a burst.
func callAtRate(count, rate int, do func(i int) error) (err error) {
	due := time.Now()
	for i := 0; i < count && err == nil; i++ {
		due = due.Add(time.Second / time.Duration(rate))
		if wait := time.Until(due); wait > 0 {
			time.Sleep(wait)
		} else if wait < -5*time.Millisecond {
			due = time.Now()
		}
		err = do(i)
	}
	return err
}
