package command

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"sync"
	"time"

	"github.com/drm-cluster/drm/internal/base/times"
)

// maxPrefixedLine is the length at which a line is split, so that output without newlines can't exhaust drm's memory.
const maxPrefixedLine = 1 << 20

// chooseStdout returns the file for the commands' prefixed standard output. An os.File finishes one Write before it
// begins the next, but two files for one pipe, as after 2>&1, would mix lines that are longer than the kernel writes
// at once. So os.Stderr serves for both then.
var chooseStdout = sync.OnceValue(func() *os.File {
	stdout, stdoutErr := os.Stdout.Stat()
	stderr, stderrErr := os.Stderr.Stat()
	if stdoutErr == nil && stderrErr == nil && os.SameFile(stdout, stderr) {
		return os.Stderr
	}
	return os.Stdout
})

// copyLines copies from to to until EOF, with prefix before each line. Each write consists of whole lines; a last line
// without a newline gets one. Write errors are ignored, because a closed log must not terminate the command.
func copyLines(to io.Writer, from io.Reader, prefix string) {
	reader := bufio.NewReader(from)
	var lines []byte // whole lines, and then the start of the current one
	for length := 0; ; {
		if length == 0 && len(lines) > 0 && !hasBufferedLine(reader) {
			_, _ = to.Write(lines)
			lines = nil
		}
		part, err := reader.ReadSlice('\n')
		if len(part) > 0 {
			if length == 0 {
				lines = append(lines, prefix...)
			}
			lines, length = append(lines, part...), length+len(part)
		}
		full := errors.Is(err, bufio.ErrBufferFull)
		switch {
		case err == nil:
			length = 0
		case full && length <= maxPrefixedLine:
		case length > 0:
			lines, length = append(lines, '\n'), 0
		default:
			return
		}
	}
}

// hasBufferedLine reports whether reader can return a whole line without waiting.
func hasBufferedLine(reader *bufio.Reader) bool {
	buffered, _ := reader.Peek(reader.Buffered()) // this many bytes are available
	return bytes.IndexByte(buffered, '\n') >= 0
}

// relayStdout starts a goroutine that copies from to drm's standard output with copyLines. At EOF it closes from and
// the returned channel.
func relayStdout(from *pipe, prefix string) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer from.close()
		copyLines(chooseStdout(), from, prefix)
	}()
	return done
}

// limitOutputWait returns a context for the wait until a slow reader has taken a command's last lines. The context ends
// with held, or grace after ctx, so that a stalled reader delays a stop no longer than a slow command would.
func limitOutputWait(ctx, held context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	limited, cancel := context.WithCancel(held)
	stop := context.AfterFunc(ctx, func() {
		_ = times.Sleep(limited, grace) // ends early only if limited has ended
		cancel()
	})
	return limited, func() { stop(); cancel() }
}
