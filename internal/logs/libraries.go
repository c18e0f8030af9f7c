package logs

import (
	"io"
	"log/slog"
	"os"

	"google.golang.org/grpc/grpclog"
)

// CaptureLibraries sends to h the lines that net/http and gRPC would write to standard error, where they could block a
// connection. It changes process-wide settings: call it from a main package, before the first connection is made.
func CaptureLibraries(h slog.Handler) {
	slog.SetDefault(slog.New(h)) // also redirects package log, which net/http uses
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" {
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, slog.NewLogLogger(h, slog.LevelError).Writer()))
	}
}
