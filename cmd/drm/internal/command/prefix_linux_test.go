package command

import (
	"context"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// writeLog records each write.
type writeLog []string

func (l *writeLog) Write(b []byte) (int, error) {
	*l = append(*l, string(b))
	return len(b), nil
}

func TestCopyLinesWritesWholeLines(t *testing.T) {
	longest := strings.Repeat("x", maxPrefixedLine)
	for input, want := range map[string]string{
		"":                     "",
		"a\n\nb\r\n":           "p: a\np: \np: b\r\n",
		"a\nno newline":        "p: a\np: no newline\n",
		longest + "\nnext\n":   "p: " + longest + "\np: next\n",
		"a\n" + longest[:8192]: "p: a\np: " + longest[:8192] + "\n",
	} {
		for _, split := range []func(io.Reader) io.Reader{iotest.DataErrReader, iotest.OneByteReader} {
			var writes writeLog
			copyLines(&writes, split(strings.NewReader(input)), "p: ")
			if got := strings.Join(writes, ""); got != want {
				t.Errorf("%.30q: got %d bytes %.30q, want %d bytes %.30q", input, len(got), got, len(want), want)
			}
			for _, write := range writes {
				if !strings.HasPrefix(write, "p: ") || !strings.HasSuffix(write, "\n") {
					t.Errorf("%.30q: got the write %.30q, want whole lines", input, write)
				}
			}
		}
	}
}

func TestCopyLinesSplitsAnEndlessLine(t *testing.T) {
	var writes writeLog
	input := strings.Repeat("x", 5*maxPrefixedLine/2)
	copyLines(&writes, strings.NewReader(input), "p: ")
	if got := strings.NewReplacer("p: ", "", "\n", "").Replace(strings.Join(writes, "")); got != input || len(writes) != 3 {
		t.Errorf("got %d bytes in %d writes, want %d in 3", len(got), len(writes), len(input))
	}
}

func TestCopyLinesDoesNotWaitForTheNextLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var writes writeLog
		reader, writer := io.Pipe()
		defer writer.Close()
		go copyLines(&writes, reader, "p: ")
		_, _ = io.WriteString(writer, "a\nb\nhalf")
		synctest.Wait()
		if got, want := strings.Join(writes, ""), "p: a\np: b\n"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestStalledReaderDelaysAStopByTheGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		defer stop()
		began := time.Now()
		limited, cancel := limitOutputWait(ctx, t.Context(), time.Minute)
		defer cancel()
		<-limited.Done()
		if got, want := time.Since(began), time.Hour+time.Minute; got != want {
			t.Errorf("the wait ended after %v, want %v", got, want)
		}
	})
}
