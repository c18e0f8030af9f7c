package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/cmd/drm/internal/specfile"
	"github.com/drm-cluster/drm/cmd/drm/internal/terminal"
	"github.com/drm-cluster/drm/internal/base/scan"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/control"
)

func newPut(p process) *cobra.Command {
	o, file := newOperator(p), ""
	cmd := &cobra.Command{
		Use:   "put KIND/ID [SPEC | -f FILE]",
		Short: "Create a resource or replace its spec",
		Long: "Create a resource, or replace its spec unconditionally. SPEC is JSON or YAML; without it, the spec\n" +
			"is read from --file or standard input. Specs of built-in kinds are validated first, as by\n" +
			"drm validate.",
		Example: "  drm put websocket/trades '{\"url\":\"wss://stream.example.com/ws\"}'\n  drm put websocket/trades -f trades.yaml",
		Args: func(cmd *cobra.Command, args []string) error {
			switch hasFile := cmd.Flags().Changed("file"); {
			case hasFile && len(args) == 0:
				return errors.New("name the resource as KIND/ID, or use drm apply -f, which takes names from the files")
			case hasFile && len(args) > 1:
				return errors.New("give SPEC or --file, not both")
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.parseKey(args[0])
			if err != nil {
				return err
			}
			source, text := key.String(), []byte(strings.Join(args[1:], ""))
			if len(args) == 1 {
				if file == "-" {
					p.promptStdin("the spec")
				} else {
					source = file
				}
				if text, err = specfile.Read(file, p.stdin); err != nil {
					return withExitCode(exitError, fmt.Errorf("read spec: %w", err))
				}
			}
			spec, wrong := specfile.Check(key.Kind, source, text)
			if wrong != nil {
				return withExitCode(exitError, errors.Join(wrong...))
			}
			o.warn(specfile.ListWarnings(key, spec)...)
			return o.withEtcd(func(ctx context.Context) error {
				if err := o.control.Put(ctx, key, spec); err != nil {
					return err
				}
				o.warnOfUnservedKind(ctx, key)
				_, err := fmt.Fprintf(o.stdout, "%s is put\n", key)
				return err
			})
		},
	}
	o.defineFlags(cmd.Flags())
	cmd.Flags().StringVarP(&file, "file", "f", "-", "file with the spec, or - for standard input")
	_ = cmd.Flags().SetAnnotation("file", unboundFlag, []string{"a DRM_FILE that is set for drm apply must not replace the spec"})
	return cmd
}

// warnOfUnservedKind warns if no node runs the kind of key. It ignores errors, because a user may be allowed only to
// write.
func (o *operator) warnOfUnservedKind(ctx context.Context, key cluster.Key) {
	served, err := o.control.ServedKinds(ctx)
	if err == nil && !slices.Contains(served, key.Kind) {
		o.warn(fmt.Sprintf("%s will not run until a node runs the kind %s%s", key, key.Kind, didYouMean(key.Kind, served)))
	}
}

func newEdit(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "edit KIND/ID",
		Short: "Edit the spec of a resource in an editor",
		Long: "Edit the spec of a resource in $VISUAL, $EDITOR or vi. If the spec is invalid, or another client has\n" +
			"changed it in the meantime, the editor is reopened with the reason at the top. To cancel, save the\n" +
			"file unchanged or empty.",
		Args: cobra.ExactArgs(1),
		RunE: o.forEachKey(o.edit),
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

// edit edits a resource's spec in a temporary file. After an error the file is kept, so that the user's changes are not
// lost.
func (o *operator) edit(ctx context.Context, key cluster.Key) error {
	current, err := o.readSpec(ctx, key)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp("", "drm-"+key.Kind+"-*.json")
	if err != nil {
		return err
	}
	file.Close()
	err = o.editLoop(ctx, key, current, file.Name())
	if err != nil {
		return fmt.Errorf("%w\nYour changes are saved in %s", err, file.Name())
	}
	return os.Remove(file.Name())
}

// editLoop opens the spec in an editor until the result is stored or the user cancels. It reopens the editor after a
// validation error or a concurrent change.
func (o *operator) editLoop(ctx context.Context, key cluster.Key, current cluster.Record, file string) error {
	shown, conflicted := indentSpec(current.Value), false
	var reasons []error
	for {
		written, err := o.runEditor(file, append(formatErrorHeader(reasons), shown...))
		if err != nil {
			return err
		}
		same := bytes.Equal(written, shown) && !conflicted
		if len(bytes.TrimSpace(written)) == 0 || same && reasons == nil {
			_, err := fmt.Fprintf(o.stdout, "%s is unchanged\n", key)
			return err
		}
		if same {
			return errors.Join(append(reasons, fmt.Errorf("%s is unchanged", key))...)
		}
		shown, conflicted = written, false
		spec, errs := specfile.Check(key.Kind, "spec", written)
		if errs != nil {
			reasons = append([]error{errors.New("the spec is invalid; line numbers start below this comment")}, errs...)
			continue
		}
		done, err := o.control.Replace(ctx, current, spec)
		if err != nil {
			return err
		}
		if done {
			o.warn(specfile.ListWarnings(key, spec)...)
			_, err := fmt.Fprintf(o.stdout, "%s is changed\n", key)
			return err
		}
		previous := current.Value
		if current, err = o.readSpec(ctx, key); err != nil {
			return err
		}
		conflicted, reasons = true, []error{errors.New("another client has changed the spec as shown below; save again to overwrite that change")}
		for _, line := range specfile.Difference(key.Kind, previous, current.Value) {
			reasons = append(reasons, errors.New(line))
		}
	}
}

// indentSpec indents a single-line spec, preserving its member order and number notation. Other specs are returned as
// written.
func indentSpec(spec []byte) []byte {
	if clean, err := text.UTF8(spec); err == nil {
		spec = clean
	}
	if bytes.ContainsRune(bytes.TrimSpace(spec), '\n') || !json.Valid(spec) {
		return spec
	}
	return slices.Concat(bytes.TrimSpace(scan.Indent(spec)), []byte("\n"))
}

const errorHeaderPrefix = "# "

// formatErrorHeader returns the comment lines that explain why the editor was reopened. They are stripped before
// parsing, so line numbers in errors don't count them.
func formatErrorHeader(reasons []error) (all []byte) {
	for _, reason := range reasons {
		all = append(all, errorHeaderPrefix+terminal.Sanitize(reason.Error())+"\n"...)
	}
	return all
}

// stripErrorHeader removes the lines that formatErrorHeader added.
func stripErrorHeader(written []byte) []byte {
	for bytes.HasPrefix(written, []byte(errorHeaderPrefix)) {
		_, written, _ = bytes.Cut(written, []byte("\n"))
	}
	return written
}

// runEditor writes content to file, runs the user's editor on it, and returns the saved text without its error header.
func (o *operator) runEditor(file string, content []byte) ([]byte, error) {
	if err := os.WriteFile(file, content, 0o600); err != nil {
		return nil, err
	}
	program := cmp.Or(o.etcdSettings.env["VISUAL"], o.etcdSettings.env["EDITOR"], "vi")
	cmd := exec.Command("sh", "-c", program+` "$1"`, "sh", file) // program may include arguments, as in "code --wait"
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = o.process.env, o.stdin, terminal.Raw(o.stdout), terminal.Raw(o.stderr)
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("run the editor %q (set by $VISUAL or $EDITOR): %w", program, err)
	}
	written, err := os.ReadFile(file)
	return stripErrorHeader(written), err
}

func newRemove(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:     "remove KIND/ID...",
		Aliases: []string{"delete"},
		Short:   "Delete resources or schedules",
		Long: "Delete resources. Their holders stop them, and values that a program has saved for them are deleted.\n\n" +
			"The state of built-in kinds, such as cursors and undelivered events, is deleted after the grace\n" +
			"period of trim/topics, ten minutes by default. A resource that is put again before then, with the\n" +
			"same URL and credentials, resumes where it stopped. Only a webhook with \"start\": \"now\" skips the\n" +
			"events published meanwhile; drm deliveries shows how to send them. To retain all state, use\n" +
			"drm pause instead.\n\n" +
			"For schedule/NAME, delete the schedule and its runs. Its processes must have stopped. For a job\n" +
			"of drm exec --once-in, this also ends the current period.\n\n" +
			"An error for one resource does not stop the others.",
		Example: "  drm remove websocket/trades webhook/shop",
		Args:    cobra.MinimumNArgs(1),
		RunE:    o.forEachKey(o.dispatchKey(o.remove, o.removeSchedule, o.warnOfHidden)),
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

func (o *operator) remove(ctx context.Context, key cluster.Key) error {
	if err := o.control.Remove(ctx, key); err != nil {
		return o.suggestIfMissing(ctx, key, err)
	}
	_, err := fmt.Fprintf(o.stdout, "%s is removed\n", key)
	return err
}

func newPause(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "pause KIND/ID...",
		Short: "Stop resources or schedules until they are resumed",
		Long: "Stop resources until drm resume. Their stored state is retained, including cursors and a webhook's\n" +
			"undelivered events. The command sets \"paused\" in each spec, and leaves the rest of it as written. An\n" +
			"error for one resource does not stop the others.\n\n" +
			"For schedule/NAME, a run in progress continues, and the times that pass during the pause never run.",
		Example: "  drm pause webhook/shop schedule/backup",
		Args:    cobra.MinimumNArgs(1),
		RunE:    o.forEachKey(o.newPauser(true)),
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

func newResume(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "resume KIND/ID...",
		Short: "Resume paused resources or schedules",
		Args:  cobra.MinimumNArgs(1),
		RunE:  o.forEachKey(o.newPauser(false)),
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

// newPauser returns a function that pauses or resumes a resource or a schedule.
func (o *operator) newPauser(paused bool) func(context.Context, cluster.Key) error {
	return o.dispatchKey(func(ctx context.Context, key cluster.Key) error {
		changed, err := o.control.SetPaused(ctx, key, paused)
		if err != nil {
			return o.suggestIfMissing(ctx, key, err)
		}
		return o.printPause(key, paused, changed)
	}, func(ctx context.Context, key cluster.Key) error {
		changed, err := o.control.PauseSchedule(ctx, key.ID, paused)
		if err != nil {
			return err
		}
		return o.printPause(key, paused, changed)
	}, func(advice string) error { return errors.New("the scheduled job is unchanged: " + advice) })
}

// printPause prints whether pausing or resuming has changed anything.
func (o *operator) printPause(key cluster.Key, paused, changed bool) error {
	msg := map[bool]string{true: "is paused", false: "is resumed"}
	if !changed {
		msg = map[bool]string{true: "was already paused", false: "was not paused"}
	}
	_, err := fmt.Fprintln(o.stdout, key, msg[paused])
	return err
}

func newRestart(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "restart KIND/ID...",
		Short: "Restart resources, including healthy and finished ones",
		Long: "Stop each resource gracefully and start it again on the same node, under a new epoch. Its cursor and\n" +
			"saved values are retained. The command returns when the old run has stopped; use drm get to see\n" +
			"whether the new one connects. A resource that is done runs again.\n\n" +
			"A feed first delivers its buffer, for as long as the sink accepts messages, within the node's\n" +
			"--drain-timeout. It reads nothing meanwhile.",
		Example: "  drm restart websocket/trades",
		Args:    cobra.MinimumNArgs(1),
		RunE: o.forEachKey(func(ctx context.Context, key cluster.Key) error {
			next, err := o.control.Restart(ctx, key)
			if err != nil {
				return o.suggestIfMissing(ctx, key, err)
			}
			_, err = fmt.Fprintf(o.stdout, "%s is restarted on %s under epoch %d\n", key, terminal.Sanitize(next.Node), next.Epoch)
			return err
		}),
	}
	o.defineFlags(cmd.Flags())
	return cmd
}

func newRetry(p process) *cobra.Command {
	var (
		o    = newOperator(p)
		all  bool
		kind string
	)
	cmd := &cobra.Command{
		Use:   "retry KIND/ID... | --all",
		Short: "Retry failed resources now",
		Long: "Retry failed or abandoned resources now, without waiting for their backoff, and reset their failure\n" +
			"counts. The command rewrites the spec unchanged, which you can also do with etcdctl. A resource that\n" +
			"logs in drops its access token, and keeps its refresh token.\n\n" +
			"A feed whose sink is blocked keeps its buffer, and its connection if that works.\n\n" +
			"A resource that is done runs again with its saved values, but only if you name it: --all skips it.\n" +
			"Healthy resources are not restarted, but a healthy webhook immediately retries its waiting events.",
		Example: "  drm retry websocket/btc\n  drm retry --all --kind websocket",
		RunE: func(_ *cobra.Command, args []string) error {
			keys, err := o.parseKeys(args)
			switch {
			case err != nil:
				return err
			case all == (len(keys) > 0):
				return withExitCode(exitUsage, errors.New("specify either resources, such as websocket/btc, or --all"))
			case kind != "" && !all:
				return withExitCode(exitUsage, errors.New("--kind requires --all"))
			}
			return o.withEtcd(func(ctx context.Context) error {
				if all {
					return o.retryAll(ctx, kind)
				}
				return o.retry(ctx, keys)
			})
		},
	}
	o.defineFlags(cmd.Flags())
	cmd.Flags().BoolVar(&all, "all", false, "retry all failed resources")
	cmd.Flags().StringVar(&kind, "kind", "", "with --all, retry only resources of this kind")
	return cmd
}

// retry retries the given resources in order, and stops at the first error.
func (o *operator) retry(ctx context.Context, keys []cluster.Key) error {
	for _, key := range keys {
		result, err := o.control.Retry(ctx, key)
		if err != nil {
			return o.suggestIfMissing(ctx, key, err)
		}
		if err := o.printRetry(result); err != nil {
			return err
		}
	}
	return nil
}

// retryAll retries all troubled resources of a kind, or of all kinds if kind is empty.
func (o *operator) retryAll(ctx context.Context, kind string) error {
	retried, err := o.control.RetryAll(ctx, kind)
	for _, result := range retried {
		err = cmp.Or(err, o.printRetry(result))
	}
	if err == nil && len(retried) == 0 {
		_, err = fmt.Fprintln(o.stdout, "no failed resources to retry")
	}
	return err
}

// printRetry prints whether a resource was retried, and if not, why.
func (o *operator) printRetry(r control.Retry) error {
	msg := "is not failing"
	switch s := r.Status; {
	case r.Events > 0:
		msg += fmt.Sprintf("; waiting events retried now: %d", r.Events)
	case s == nil:
	case r.WasDone():
		msg = "is being retried with its saved values; it was done"
	case r.Retried:
		msg = fmt.Sprintf("is being retried; it was %s on %s: %s", s.State, s.Node, s.Error)
	default:
		msg = "is not retried because its latest spec is invalid; fix the spec: " + s.Error
	}
	_, err := fmt.Fprintln(o.stdout, r.Key, terminal.Sanitize(msg))
	return err
}
