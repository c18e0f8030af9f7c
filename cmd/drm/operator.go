package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
	"github.com/drm-cluster/drm/internal/node/logs"
	"github.com/drm-cluster/drm/internal/node/server"
	"github.com/drm-cluster/drm/kinds"
	"github.com/drm-cluster/drm/lease"
	"github.com/drm-cluster/drm/resources/webhook"
)

// operator is the state shared by the commands that inspect or change a cluster. They work through etcd, so they need
// no connection to a node.
type operator struct {
	etcdSettings
	process
	control *control.Etcd // set by withEtcd

	// A command reads these once, at the first name that it doesn't find.
	storedNames   *storedNames
	scheduleNames *[]string
	numCompared   int // the names that takeCandidates has returned
}

func newOperator(p process) *operator {
	return &operator{process: p, etcdSettings: etcdSettings{env: parseEnv(p.env)}}
}

// defineFlags adds the etcd flags and --env-file.
func (o *operator) defineFlags(f *pflag.FlagSet) {
	o.etcdSettings.defineFlags(f)
	f.StringVar(&o.envFile, envFileFlag, "", "file with DRM_ and ETCDCTL_ variables")
}

// withEtcd connects to etcd, calls f with a context that SIGINT or SIGTERM cancels, and gives f's error an exit code
// unless it has one.
func (o *operator) withEtcd(f func(context.Context) error) error {
	log := slog.New(logs.New(o.stderr, "text", slog.LevelWarn))
	cfg, err := o.etcdConfig(log)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	o.control, err = o.dial(cfg)
	if err != nil {
		return withExitCode(exitConfig, err)
	}
	defer o.control.Close()
	return o.runInterruptible(func(ctx context.Context) error {
		if err := classifyConnectError(ctx, o.control.Ping(ctx), cfg); err != nil {
			return err
		}
		err := f(ctx)
		var coded *codedError
		switch {
		case err == nil, errors.As(err, &coded):
			return err
		case errors.Is(err, lease.ErrAlarm):
			return withExitCode(exitUnreachable, err)
		case errors.Is(err, cluster.ErrRefused):
			return withExitCode(exitConfig, err)
		}
		return withExitCode(exitError, err)
	})
}

// dial connects to etcd, and registers spec validation and retry for the built-in kinds.
func (o *operator) dial(cfg lease.Config) (*control.Etcd, error) {
	return control.Dial(cfg, control.EtcdOptions{
		OnAlarm: func(alarm error) { o.warn(alarm.Error()) },
		Kind: func(store *lease.Store, name string) (kind control.Kind) {
			if slices.Contains(kinds.Names(), name) {
				kind.Check = func(spec json.RawMessage) error { return kinds.Check(name, spec) }
			}
			if name == webhook.Kind {
				kind.Retry = webhook.NewOperator(store).Retry
			}
			return kind
		},
	})
}

// webhooks returns the client for operations on webhook deliveries.
func (o *operator) webhooks() *webhook.Operator { return webhook.NewOperator(o.control.Store()) }

// warn prints each warning as one line on standard error.
func (p process) warn(warnings ...string) {
	for _, w := range warnings {
		fmt.Fprintf(p.stderr, "drm: %s\n", terminal.Sanitize(w))
	}
}

// print writes data as JSON if --output is json, and otherwise rows as a table.
func (o *operator) print(data any, rows [][]string) error {
	if o.output == "json" {
		return printJSON(o.stdout, data)
	}
	_, err := o.stdout.Write(o.formatTable(rows))
	return err
}

// printJSON writes data as indented JSON, with terminal control characters escaped.
func printJSON(w io.Writer, data any) error {
	encoded, err := scan.Append(nil, data)
	if err != nil {
		return err
	}
	_, err = io.WriteString(w, text.EscapeControls(string(scan.Indent(encoded))+"\n", '\n'))
	return err
}

func formatInt(n int64) string { return strconv.FormatInt(n, 10) }

// trimKeyPrefix reduces a full etcd key, as etcdctl prints it, to KIND/ID. It returns other arguments unchanged.
func (o *operator) trimKeyPrefix(arg string) string {
	return strings.TrimPrefix(arg, o.prefix+"resources/")
}

// parseKey parses a KIND/ID argument. Its errors have the exit code exitUsage.
func (o *operator) parseKey(arg string) (cluster.Key, error) {
	kind, id, _ := strings.Cut(o.trimKeyPrefix(arg), "/")
	if err := cmp.Or(cluster.CheckID(kind), cluster.CheckID(id)); err != nil {
		return cluster.Key{}, withExitCode(exitUsage, fmt.Errorf("expected KIND/ID, such as websocket/btc: %w", err))
	}
	return cluster.Key{Kind: kind, ID: id}, nil
}

// parseKeys calls parseKey for each argument.
func (o *operator) parseKeys(args []string) (keys []cluster.Key, err error) {
	keys = make([]cluster.Key, len(args))
	for i, arg := range args {
		keys[i], err = o.parseKey(arg)
		if err != nil {
			return nil, err
		}
	}
	return keys, nil
}

// parseKeyOfKind is like parseKey, but also requires the given kind. ability completes the error message, as in "can
// send".
func (o *operator) parseKeyOfKind(arg, kind, ability string) (cluster.Key, error) {
	key, err := o.parseKey(arg)
	if err == nil && key.Kind != kind {
		err = withExitCode(exitUsage, fmt.Errorf("%s is of kind %s; only resources of kind %s can %s", key, key.Kind, kind, ability))
	}
	return key, err
}

// readReport returns the current report of one resource.
func (o *operator) readReport(ctx context.Context, key cluster.Key) (control.Resource, error) {
	s, err := o.control.SnapshotFor(ctx, key)
	if err != nil {
		return control.Resource{}, err
	}
	info, known := s.Resource(key)
	if !known {
		return control.Resource{}, o.unknownResourceError(s, key)
	}
	reports, err := o.control.Reports(ctx, info)
	return reports[0], err
}

// readSpec returns the etcd record of a resource's spec.
func (o *operator) readSpec(ctx context.Context, key cluster.Key) (cluster.Record, error) {
	spec, err := o.control.Spec(ctx, key)
	return spec, o.suggestIfMissing(ctx, key, err)
}

// suggestIfMissing replaces cluster.ErrNoResource with an error that suggests a similar name. It returns other errors
// unchanged.
func (o *operator) suggestIfMissing(ctx context.Context, key cluster.Key, err error) error {
	if !errors.Is(err, cluster.ErrNoResource) {
		return err
	}
	if o.storedNames == nil {
		s, err := o.control.Snapshot(ctx)
		if err != nil {
			return err
		}
		o.storedNames = newStoredNames(s)
	}
	return o.explainMissing(o.storedNames, key)
}

// unknownResourceError returns the error for a resource that is not in s.
func (o *operator) unknownResourceError(s *cluster.Snapshot, key cluster.Key) error {
	return o.explainMissing(newStoredNames(s), key)
}

// storedNames holds the names in a snapshot that may explain a missing resource.
type storedNames struct {
	ids       map[string][]string // by kind
	malformed []cluster.MalformedInfo
}

func newStoredNames(s *cluster.Snapshot) *storedNames {
	n := &storedNames{map[string][]string{}, malformedKeys(s)}
	for _, info := range s.Resources("") {
		n.ids[info.Kind] = append(n.ids[info.Kind], info.ID)
	}
	return n
}

// explainMissing returns the error for a missing resource. It points out a malformed key or suggests a similar name.
func (o *operator) explainMissing(stored *storedNames, key cluster.Key) error {
	path := cluster.ResourcePath(key)
	for _, m := range stored.malformed {
		if m.Path == path {
			return fmt.Errorf("the key %s%s exists, but is not a valid resource: %s", o.prefix, path, m.Error)
		}
	}
	kind, hint := key.Kind, ""
	if stored.ids[kind] == nil {
		kind, hint = nearest.Name(kind, slices.Sorted(maps.Keys(stored.ids))), foreignKinds[strings.TrimSuffix(kind, "s")]
	}
	id := nearest.Name(key.ID, o.takeCandidates(stored.ids[kind]))
	if id != "" && key != (cluster.Key{Kind: kind, ID: id}) { // the key itself may have been removed since
		hint = fmt.Sprintf("; did you mean %s/%s?", kind, id)
	} else if key.Kind == "schedule" {
		hint = "; for a schedule, use drm describe or drm trigger"
	}
	return fmt.Errorf("no resource %s (no key %s%s)%s", key, o.prefix, path, hint)
}

// maxCandidates bounds the search for similar names, however many names of a command are missing.
const maxCandidates = 10_000

// takeCandidates returns names for a search for a similar one, or none once the command has used up maxCandidates.
func (o *operator) takeCandidates(names []string) []string {
	if o.numCompared >= maxCandidates {
		return nil
	}
	o.numCompared += len(names)
	return names[:min(len(names), maxCandidates)]
}

// malformedKeys returns up to a hundred keys under the prefix whose paths drm cannot parse.
func malformedKeys(s *cluster.Snapshot) []cluster.MalformedInfo {
	return slices.DeleteFunc(s.Cluster().Malformed, func(m cluster.MalformedInfo) bool {
		_, err := cluster.ParsePath(m.Path)
		return err == nil // a valid key with an invalid spec
	})
}

// forEachKey returns a RunE function that calls f for each KIND/ID argument. It continues after an error, and returns
// all errors joined.
func (o *operator) forEachKey(f func(context.Context, cluster.Key) error) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		keys, err := o.parseKeys(args)
		if err != nil {
			return err
		}
		return o.withEtcd(func(ctx context.Context) error {
			var failed []error
			for _, key := range keys {
				if err := f(ctx, key); err != nil {
					failed = append(failed, err)
				}
			}
			return errors.Join(failed...)
		})
	}
}

// nodeClient is an operator that also calls nodes over HTTP.
type nodeClient struct {
	*operator
	nodeCredentials
}

// nodeCredentials holds the token and TLS files with which a command calls nodes over HTTP.
type nodeCredentials struct {
	server.Caller
	tokenFile string
}

func (c *nodeCredentials) defineFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Token, "token", "", "bearer token for the nodes' HTTP API; prefer DRM_TOKEN or --token-file, since other users can read command lines")
	f.StringVar(&c.tokenFile, "token-file", "", "file with the bearer token for the nodes' HTTP API")
	f.StringVar(&c.CAFile, "node-cacert", "", "CA file for verifying nodes, in addition to the system's CAs; or the certificate that all nodes share")
	f.StringVar(&c.CertFile, "node-cert", "", "client certificate file for the nodes' HTTP API")
	f.StringVar(&c.KeyFile, "node-key", "", "private key file for --node-cert")
}

// newCaller returns an HTTP client for nodes. It reads --token-file unless --token is set.
func (c *nodeCredentials) newCaller() (*server.Caller, error) {
	if c.Token == "" && c.tokenFile != "" {
		token, err := os.ReadFile(c.tokenFile)
		if err != nil {
			return nil, withExitCode(exitConfig, fmt.Errorf("read --token-file: %w", err))
		}
		c.Token = strings.TrimSpace(string(text.OrBytes(token)))
	}
	return server.NewCaller(c.Caller), nil
}
