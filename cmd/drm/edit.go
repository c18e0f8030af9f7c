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

	"github.com/spf13/cobra"

	"github.com/drm-cluster/drm/cluster"
	"github.com/drm-cluster/drm/internal/specfile"
	"github.com/drm-cluster/drm/internal/term"
	"github.com/drm-cluster/drm/internal/text"
)

func newEdit(p process) *cobra.Command {
	o := newOperator(p)
	cmd := &cobra.Command{
		Use:   "edit KIND/ID",
		Short: "Change the spec of a resource in an editor",
		Long: "Change the spec of a resource in the editor that $VISUAL or $EDITOR names, else vi. A spec that is refused is opened again, with\n" +
			"the reason above it; so is one that somebody else has changed meanwhile. To give up, save it as it is, or empty.",
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			key, err := o.keyOf(args[0])
			if err != nil {
				return err
			}
			return o.do(func(ctx context.Context) error { return o.edit(ctx, key) })
		},
	}
	o.define(cmd.Flags())
	return cmd
}

func (o *operator) edit(ctx context.Context, key cluster.Key) error {
	now, err := o.spec(ctx, key)
	if err != nil {
		return err
	}
	file, err := os.CreateTemp("", "drm-"+key.Kind+"-*.json")
	if err != nil {
		return err
	}
	file.Close()
	err = o.editIn(ctx, key, now, file.Name())
	if err != nil {
		return fmt.Errorf("%w\nWhat you have written is in %s", err, file.Name())
	}
	return os.Remove(file.Name())
}

// editIn has a spec edited in a file until it is put or given up.
func (o *operator) editIn(ctx context.Context, key cluster.Key, now cluster.Record, file string) error {
	shown, overtaken := readable(now.Value), false
	var reasons []error
	for {
		written, err := o.editor(file, append(note(reasons), shown...))
		if err != nil {
			return err
		}
		same := bytes.Equal(written, shown) && !overtaken
		if len(bytes.TrimSpace(written)) == 0 || same && reasons == nil {
			_, err := fmt.Fprintf(o.stdout, "%s is left as it is\n", key)
			return err
		}
		if same {
			return errors.Join(append(reasons, fmt.Errorf("%s is left as it is", key))...)
		}
		shown, overtaken = written, false
		spec, wrong := specfile.Check(key.Kind, "spec", written)
		if wrong != nil {
			reasons = append([]error{errors.New("it is refused; lines are counted from the first below this note")}, wrong...)
			continue
		}
		done, err := o.control.Replace(ctx, now, spec)
		if err != nil {
			return err
		}
		if done {
			_, err := fmt.Fprintf(o.stdout, "%s is changed\n", key)
			return err
		}
		was := now.Value
		if now, err = o.spec(ctx, key); err != nil {
			return err
		}
		overtaken, reasons = true, []error{errors.New("somebody else has changed it meanwhile, as follows; save yours to have it in the place of theirs")}
		for _, line := range specfile.Difference(key.Kind, was, now.Value) {
			reasons = append(reasons, errors.New(line))
		}
	}
}

// readable returns a spec in several lines, with the digits and the order that it has.
func readable(spec []byte) []byte {
	if clean, err := text.UTF8(spec); err == nil {
		spec = clean
	}
	var laid bytes.Buffer
	if bytes.ContainsRune(bytes.TrimSpace(spec), '\n') || json.Indent(&laid, spec, "", "  ") != nil {
		return spec
	}
	return append(bytes.TrimSpace(laid.Bytes()), '\n')
}

const noteSign = "# "

// note says above a text why it is opened again. It is no part of the text, whose lines are counted without it.
func note(reasons []error) (all []byte) {
	for _, reason := range reasons {
		all = append(all, noteSign+term.Plain(reason.Error())+"\n"...)
	}
	return all
}

func withoutNote(written []byte) []byte {
	for bytes.HasPrefix(written, []byte(noteSign)) {
		_, written, _ = bytes.Cut(written, []byte("\n"))
	}
	return written
}

// editor has a text edited, and returns what was saved.
func (o *operator) editor(file string, content []byte) ([]byte, error) {
	if err := os.WriteFile(file, content, 0o600); err != nil {
		return nil, err
	}
	program := cmp.Or(o.etcdSettings.env["VISUAL"], o.etcdSettings.env["EDITOR"], "vi")
	cmd := exec.Command("sh", "-c", program+` "$1"`, "sh", file) // it may have arguments of its own, as in "code --wait"
	cmd.Env, cmd.Stdin, cmd.Stdout, cmd.Stderr = o.process.env, o.stdin, term.Raw(o.stdout), term.Raw(o.stderr)
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("the editor %q, of $VISUAL or $EDITOR, failed: %w", program, err)
	}
	written, err := os.ReadFile(file)
	return withoutNote(written), err
}
