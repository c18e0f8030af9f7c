package redis

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/drm-cluster/drm/resources/internal/kindenv"
	"github.com/drm-cluster/drm/resources/internal/sample"
)

// RunSample handles the messages of the samples as if the server had sent them.
func RunSample(ctx context.Context, env *kindenv.Env) error {
	run := env.Sample
	messages, err := run.TakeMessages()
	if err != nil {
		return err
	}
	f, err := New(env).newFeed(ctx, run.Claim)
	if err != nil {
		return err
	}
	defer func() { f.out.CloseBuffer(nil); _ = f.out.Close(nil) }()
	run.Observe(f.spec)
	f.spec.members = nil // a failing expression is shown with the whole message
	for n, message := range messages {
		i, err := f.spec.parseSample(message, n+1)
		if err != nil {
			return fmt.Errorf("read sample: message %d: %w", n+1, err)
		}
		run.Add(sample.Step{Type: "message", Text: i.channel, Data: string(i.data)})
		f.handleMessage(i)
	}
	return nil
}

// parseSample returns the item for the n-th message of a sample. A pub/sub message is on the spec's first channel, unless
// it is written as ["message", channel, payload].
func (s *spec) parseSample(message []byte, n int) (item, error) {
	i := item{channel: cmp.Or(s.List.Key, s.Stream.Key), data: message}
	switch s.Mode {
	case modeList:
		return i, nil
	case modeStream:
		e, err := parseSampleEntry(message, n)
		i.id, i.data = e.id.String(), e.data
		return i, err
	case modePattern:
		i.pattern = s.Patterns[0]
	}
	i.channel = s.names()[0]
	var parts []string
	switch err := json.Unmarshal(message, &parts); {
	case err == nil && len(parts) == 3 && (parts[0] == "message" || parts[0] == "smessage"):
		i.channel, i.data = parts[1], []byte(parts[2])
	case err == nil && len(parts) == 4 && parts[0] == "pmessage":
		i.pattern, i.channel, i.data = parts[1], parts[2], []byte(parts[3])
	}
	return i, nil
}

// parseSampleEntry returns the entry whose fields are the members of a JSON object. As in Redis, all values become text.
func parseSampleEntry(message []byte, n int) (entry, error) {
	var members map[string]json.RawMessage
	if json.Unmarshal(message, &members) != nil {
		return entry{}, errors.New("write an entry of a stream as a JSON object of its fields")
	}
	var fields []any
	for name, raw := range members {
		value := string(raw)
		_ = json.Unmarshal(raw, &value) // unquotes a string, and leaves other values
		fields = append(fields, []byte(name), []byte(value))
	}
	return parseEntry([]any{fmt.Sprint(n), fields})
}
