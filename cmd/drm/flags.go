package main

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/drm-cluster/drm/internal/base/nearest"
	"github.com/drm-cluster/drm/internal/base/text"
	"github.com/drm-cluster/drm/internal/base/times"
)

const (
	envPrefix   = "DRM_"
	envFileFlag = "env-file"
	// internalFlag annotates flags that drm passes to its own child processes. They are hidden and have no environment
	// variable.
	internalFlag = "internal"
	// unboundFlag annotates flags that have no environment variable. The annotation's value is the reason.
	unboundFlag = "unbound"
	labelFlag   = "label"
)

// bindAndExecute executes root. Flags that are not on the command line get their values from env or the env file.
func bindAndExecute(root *cobra.Command, env []string) (run *cobra.Command, err error) {
	vars := parseEnv(env)
	known := knownVariables(root)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkVariables(vars, known, "variable"); err != nil {
			return err
		}
		return bindFlags(cmd.Flags(), vars, known)
	}
	return root.ExecuteC()
}

// parseEnv converts KEY=value entries to a map. It omits empty values, which count as unset.
func parseEnv(env []string) map[string]string {
	vars := make(map[string]string, len(env))
	for _, line := range env {
		if name, value, ok := strings.Cut(line, "="); ok && value != "" {
			vars[name] = value
		}
	}
	return vars
}

// envName returns the name of a flag's environment variable.
func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// knownVariables returns the variables of all commands' flags, sorted. Every command accepts all of them, because a
// shell that is set up for one command may run another.
func knownVariables(root *cobra.Command) []string {
	known := map[string]string{} // by flag
	for _, cmd := range root.Commands() {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if known[f.Name] == "" && isBindable(f) {
				known[f.Name] = envName(f.Name)
			}
		})
	}
	return slices.Sorted(maps.Values(known))
}

// isBindable reports whether f can be set by an environment variable.
func isBindable(f *pflag.Flag) bool {
	return f.Name != "help" && f.Annotations[internalFlag] == nil && f.Annotations[unboundFlag] == nil
}

// kubernetesVariable matches the variables that Kubernetes and Docker links set in every container for a service named
// drm or drm-*.
var kubernetesVariable = regexp.MustCompile(
	`^DRM_([A-Z0-9_]+_)?(SERVICE_HOST|SERVICE_PORT(_[A-Z0-9_]+)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)$`)

// commandVariables are set by drm exec and drm work for a command, which may call drm. No flag may have their names.
var commandVariables = []string{"DRM_EPOCH", "DRM_RESOURCE", "DRM_SAVE", "DRM_SCHEDULED"}

// checkVariables returns an error for the first DRM_ variable that drm does not know. source describes the origin of
// vars in the message.
func checkVariables(vars map[string]string, known []string, source string) error {
	for _, name := range slices.Sorted(maps.Keys(vars)) {
		if !strings.HasPrefix(name, envPrefix) || slices.Contains(known, name) || slices.Contains(commandVariables, name) ||
			kubernetesVariable.MatchString(name) {
			continue
		}
		return fmt.Errorf("unknown %s %s%s", source, name, didYouMean(name, known))
	}
	return nil
}

// bindFlags sets each flag that is not on the command line from its environment variable or, failing that, from the env
// file.
func bindFlags(flags *pflag.FlagSet, vars map[string]string, known []string) error {
	file, err := readEnvFile(flags, vars, known)
	if err != nil {
		return err
	}
	var failed error
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed || failed != nil || !isBindable(f) {
			return
		}
		name := envName(f.Name)
		value, from := vars[name], name
		if value == "" {
			value, from = file[name], name+" in the env file"
		}
		if value == "" {
			return
		}
		if err := f.Value.Set(value); err != nil {
			failed = fmt.Errorf("invalid value %q for %s (--%s): %w", value, from, f.Name, err)
		}
		f.Changed = true // FlagSet.Visit still skips f, so it visits only command-line flags
	})
	return failed
}

// readEnvFile reads and checks the file named by --env-file or DRM_ENV_FILE. It returns a nil map if neither is set.
func readEnvFile(flags *pflag.FlagSet, vars map[string]string, known []string) (map[string]string, error) {
	f := flags.Lookup(envFileFlag)
	if f == nil {
		return nil, nil
	}
	path := f.Value.String()
	if path == "" {
		path = vars[envName(envFileFlag)]
	}
	if path == "" {
		return nil, nil
	}
	file, _, err := parseEnvFile(path)
	if err != nil {
		return nil, withExitCode(exitConfig, fmt.Errorf("read --env-file: %w", err))
	}
	return file, checkVariables(file, known, "variable in "+path)
}

// suggestFlag adds the most similar flag name to cobra's error about an unknown flag.
func suggestFlag(cmd *cobra.Command, err error) error {
	var unknown *pflag.NotExistError
	if !errors.As(err, &unknown) {
		return err
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, "--"+f.Name)
		}
	})
	return fmt.Errorf("%w%s", err, didYouMean("--"+unknown.GetSpecifiedName(), names))
}

// flagGroups lists the groups that follow a command's own flags in its help. A command has a group if it has the
// group's first flag.
var flagGroups = []struct{ title, flags string }{
	{"the built-in kinds", "egress-allow-private egress-allow-loopback secret-dir secret-env sink-dir max-backlog resource-metrics"},
	{"serving HTTP", "metrics-listen listen advertise allow-host access-file read-only listen-cert listen-key listen-client-ca node-cacert environment debug-listen"},
	{"connecting to nodes", "token token-file node-cacert node-cert node-key"},
	{"connecting to etcd", "endpoints prefix cacert cert key user password insecure-skip-tls-verify wait-for-etcd env-file"},
}

// withFlagGroups returns a usage function that hides the flags in flagGroups, calls printUsage, and then prints them.
func withFlagGroups(printUsage func(*cobra.Command) error) func(*cobra.Command) error {
	return func(cmd *cobra.Command) error {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				f.Value = struct{ pflag.Value }{f.Value} // without IsBoolFlag, pflag doesn't append "[=true|false]"
			}
		})
		text := ""
		for _, g := range flagGroups {
			names, group := strings.Fields(g.flags), new(pflag.FlagSet)
			for _, name := range names {
				if f := cmd.Flags().Lookup(name); f != nil && cmd.Flags().Lookup(names[0]) != nil {
					group.AddFlag(new(*f))
					f.Hidden = true
				}
			}
			if group.HasAvailableFlags() {
				text += "\nFlags for " + g.title + ":\n" + group.FlagUsages()
			}
		}
		err := printUsage(cmd)
		cmd.Print(text)
		return err
	}
}

// didYouMean returns a suffix for an error message that suggests the known name closest to name, or "" if none is
// close.
func didYouMean(name string, known []string) string {
	suggestion := nearest.Name(name, known)
	if suggestion == "" {
		return ""
	}
	return fmt.Sprintf("; did you mean %s?", suggestion)
}

// The String method of each flag type below returns text that its Set method accepts, so that a supervisor can pass its
// flags to its worker.

// oneOf returns a flag value that accepts only the given words, and stores the word in p.
func oneOf(p *string, words ...string) pflag.Value { return &choiceFlag{p, words} }

type choiceFlag struct {
	p     *string
	words []string
}

func (c *choiceFlag) String() string { return *c.p }
func (c *choiceFlag) Type() string   { return strings.Join(c.words, "|") }

func (c *choiceFlag) Set(s string) error {
	if !slices.Contains(c.words, s) {
		return fmt.Errorf("it must be one of %s%s", strings.Join(c.words, ", "), didYouMean(s, c.words))
	}
	*c.p = s
	return nil
}

// listFlag is a flag value that holds a comma-separated list.
type listFlag []string

func (l *listFlag) String() string { return strings.Join(*l, ",") }
func (l *listFlag) Type() string   { return "list" }

func (l *listFlag) Set(s string) error {
	*l = text.SplitList(s)
	if len(*l) == 0 {
		return fmt.Errorf("it is empty")
	}
	return nil
}

// pairsFlag is a flag value that holds key=value pairs. They may be separated by commas, and the flag may be repeated.
type pairsFlag map[string]string

func (p *pairsFlag) Type() string { return "key=value" }

func (p *pairsFlag) String() string {
	var all []string
	for _, key := range slices.Sorted(maps.Keys(*p)) {
		all = append(all, key+"="+(*p)[key])
	}
	return strings.Join(all, ",")
}

func (p *pairsFlag) Set(s string) error {
	if *p == nil {
		*p = pairsFlag{}
	}
	var items listFlag
	if err := items.Set(s); err != nil {
		return err
	}
	for _, pair := range items {
		key, value, ok := strings.Cut(pair, "=")
		if !ok || key == "" {
			return fmt.Errorf("%q is not of the form key=value", pair)
		}
		(*p)[strings.TrimSpace(key)] = strings.TrimSpace(value)
	}
	return nil
}

// optionalIntFlag is a flag value that holds a non-negative integer, or nil if the flag is not set.
type optionalIntFlag struct{ n **int64 }

func (f optionalIntFlag) Type() string { return "number" }

func (f optionalIntFlag) String() string {
	if f.n == nil || *f.n == nil {
		return ""
	}
	return fmt.Sprint(**f.n)
}

func (f optionalIntFlag) Set(s string) error {
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil || n < 0 {
		return fmt.Errorf("it must be an integer that is not negative")
	}
	*f.n = &n
	return nil
}

// longDuration is a flag value that holds a duration, which may have days.
type longDuration time.Duration

func (d *longDuration) Type() string { return "duration" }

// String returns 0 for a zero duration, so that the help omits it as a default.
func (d *longDuration) String() string {
	if *d == 0 {
		return "0"
	}
	return time.Duration(*d).String()
}

func (d *longDuration) Set(s string) error {
	parsed, err := times.ParseDuration(s)
	if err != nil {
		return errors.New("it must be a duration with the units d, h, m and s, such as 90s or 1d12h")
	}
	*d = longDuration(parsed)
	return nil
}

// waitLimit is a flag value that holds a duration or the word forever.
type waitLimit time.Duration

const forever waitLimit = math.MaxInt64

func (w *waitLimit) Type() string { return "duration" }

func (w *waitLimit) String() string {
	if *w == forever {
		return "forever"
	}
	return time.Duration(*w).String()
}

func (w *waitLimit) Set(s string) error {
	if s == "forever" {
		*w = forever
		return nil
	}
	d, err := times.ParseDuration(s)
	if err != nil {
		return fmt.Errorf("it must be a duration, such as 50s, or forever")
	}
	*w = waitLimit(d)
	return nil
}
