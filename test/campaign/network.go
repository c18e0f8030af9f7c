//go:build linux

package campaign

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
)

// insideVariable is set in the process that runs in the campaign's network namespace.
const insideVariable = "CAMPAIGN_INSIDE"

// runInNetNamespace runs this program again in a new network namespace, and returns its exit code and true. It returns
// false if this process is already the child, or if no namespace can be created. Inside, all ports are free, addresses
// and rules don't affect the machine, and everything vanishes with the last process.
func runInNetNamespace() (code int, ran bool) {
	if os.Getenv(insideVariable) != "" {
		return 0, false
	}
	if len(missingNetworkTools()) > 0 {
		return 0, false
	}
	runtime.LockOSThread() // Pdeathsig fires when the starting thread exits
	defer runtime.UnlockOSThread()
	cmd := exec.Command(os.Args[0], os.Args[1:]...)
	cmd.Env = append(os.Environ(), insideVariable+"=1")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	err := cmd.Run()
	var exit *exec.ExitError
	switch {
	case err == nil:
		return 0, true
	case errors.As(err, &exit):
		return max(exit.ExitCode(), 1), true
	}
	return 0, false
}

// missingNetworkTools returns the prerequisites for network namespaces that this machine lacks.
func missingNetworkTools() []string {
	var missing []string
	if os.Geteuid() != 0 {
		missing = append(missing, "root")
	}
	for _, command := range []string{"ip", "nft", "nsenter", "ss", "unshare"} {
		if _, err := exec.LookPath(command); err != nil {
			missing = append(missing, command)
		}
	}
	return missing
}

// hostIP is the address on which the recorder listens.
const hostIP = "10.210.0.1"

// network connects the campaign's namespace to one namespace per machine, with a veth pair each, and routes between
// them. Machines are counted from 1: first those of the nodes, then those of etcd's members.
//
//	    recorder, campaign                node n1         etcd member 0
//	┌─── host: 10.210.0.1 ────┐      ┌─ 10.210.1.2 ─┐   ┌─ 10.210.6.2 ─┐
//	│     cable1   cable6     │      │    eth0      │   │    eth0      │
//	└───────┼─────────┼───────┘      └─────┼────────┘   └─────┼────────┘
//	        └─────────┼────────────────────┘                  │
//	                  └───────────────────────────────────────┘
//
// nftables drops packets in the host's namespace: all from or to a machine, or those between two machines. The drops
// are silent: there is no reset.
type network struct {
	holders []*exec.Cmd // one process per machine that keeps its namespace alive
	stdins  []io.Closer
}

// newNetwork creates the namespaces of the machines. This process must be in a namespace of its own. The caller must
// call close.
func newNetwork(machines int) (*network, error) {
	if os.Getenv(insideVariable) == "" {
		return nil, errors.New("create network: refusing to change the machine's own network namespace")
	}
	n := &network{}
	err := runCommands("ip", "link set lo up", "address replace "+hostIP+"/32 dev lo")
	if err == nil {
		err = os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0) // applies only to this namespace
	}
	if err == nil {
		err = runCommands("nft", "add table inet cut", "delete table inet cut", "add table inet cut",
			"add set inet cut from { type ifname; }", "add set inet cut to { type ifname; }",
			"add chain inet cut in { type filter hook input priority 0; }", "add rule inet cut in iifname @from drop",
			"add chain inet cut out { type filter hook output priority 0; }", "add rule inet cut out oifname @to drop",
			"add set inet cut links { type ipv4_addr . ipv4_addr; }",
			"add chain inet cut routed { type filter hook forward priority 0; }",
			"add rule inet cut routed iifname @from drop", "add rule inet cut routed oifname @to drop",
			"add rule inet cut routed ip saddr . ip daddr @links drop")
	}
	for i := 1; err == nil && i <= machines; i++ {
		err = n.addMachine(i)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("create network: %w", err), n.close())
	}
	return n, nil
}

// addMachine creates the namespace and the veth pair of machine i.
func (n *network) addMachine(i int) error {
	holder := exec.Command("cat") // exits with this process, when its input closes
	holder.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	in, err := holder.StdinPipe()
	if err == nil {
		err = holder.Start()
	}
	if err != nil {
		return fmt.Errorf("make namespace: %w", err)
	}
	n.holders, n.stdins = append(n.holders, holder), append(n.stdins, in)
	end := vethName(i)
	err = runCommands("ip",
		fmt.Sprintf("link add %s type veth peer name eth0 netns %d", end, holder.Process.Pid),
		fmt.Sprintf("address add 10.210.%d.1/24 dev %s", i, end),
		// A link-local IPv6 address would appear a second or two later, and make Chromium abort its requests.
		fmt.Sprintf("link set %s addrgenmode none", end),
		fmt.Sprintf("link set %s up", end))
	if err != nil {
		return err
	}
	return runCommands("nsenter", nsenterFlag(holder.Process.Pid)+" ip link set lo up",
		fmt.Sprintf("%s ip address add %s/24 dev eth0", nsenterFlag(holder.Process.Pid), machineIP(i)),
		nsenterFlag(holder.Process.Pid)+" ip link set eth0 up",
		fmt.Sprintf("%s ip route add default via 10.210.%d.1", nsenterFlag(holder.Process.Pid), i))
}

func (n *network) close() error {
	var errs []error
	for i, holder := range n.holders {
		errs = append(errs, runCommands("ip", "link delete "+vethName(i+1)), n.stdins[i].Close(), holder.Wait())
	}
	return errors.Join(errs...)
}

func vethName(i int) string      { return fmt.Sprintf("cable%d", i) }
func machineIP(i int) string     { return fmt.Sprintf("10.210.%d.2", i) }
func nsenterFlag(pid int) string { return fmt.Sprintf("--net=/proc/%d/ns/net", pid) }
func (n *network) pid(i int) int { return n.holders[i-1].Process.Pid }

// prepare makes cmd run in the namespace of machine i.
func (n *network) prepare(i int, cmd *exec.Cmd) {
	cmd.Args = append([]string{"nsenter", nsenterFlag(n.pid(i)), "--", cmd.Path}, cmd.Args[1:]...)
	cmd.Path, cmd.Err = exec.LookPath("nsenter")
}

// drop drops the packets from or to machine i until restore is called.
func (n *network) drop(i int, direction string) error {
	return runCommands("nft", fmt.Sprintf("add element inet cut %s { %s }", direction, vethName(i)))
}

func (n *network) restore(i int, direction string) error {
	return runCommands("nft", fmt.Sprintf("delete element inet cut %s { %s }", direction, vethName(i)))
}

// cutLinks drops the packets between machine i and each of the others, in both directions, until restoreLinks is
// called.
func (n *network) cutLinks(i int, others ...int) error {
	var commands []string
	for _, other := range others {
		commands = append(commands, fmt.Sprintf("add element inet cut links { %[1]s . %[2]s, %[2]s . %[1]s }", machineIP(i), machineIP(other)))
	}
	return runCommands("nft", strings.Join(commands, " ; "))
}

// restoreLinks undoes all calls of cutLinks.
func (n *network) restoreLinks() error { return runCommands("nft", "flush set inet cut links") }

// abortConnections closes the TCP connections between machine i and each of the others, at both ends. After a long cut
// they would stay silent until their next retransmission, which may take longer than the cut has lasted. It does
// nothing on a kernel without CONFIG_INET_DIAG_DESTROY.
func (n *network) abortConnections(i int, others ...int) error {
	var commands []string
	for _, other := range others {
		commands = append(commands,
			nsenterFlag(n.pid(i))+" ss --kill --tcp dst "+machineIP(other), nsenterFlag(n.pid(other))+" ss --kill --tcp dst "+machineIP(i))
	}
	return runCommands("nsenter", commands...)
}

// isOpen reports whether the node's kernel has an established connection from client to the port server.
func (n *network) isOpen(client netip.AddrPort, server uint16) bool {
	i := int(client.Addr().Unmap().As4()[2])
	for _, table := range []string{"tcp", "tcp6"} {
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/%s", n.pid(i), table))
		if err != nil {
			return true // unknown: count it as open, so that it gets checked
		}
		for line := range strings.Lines(string(text)) {
			fields := strings.Fields(line)
			const established = "01"
			if len(fields) > 3 && fields[3] == established && parseProcPort(fields[1]) == client.Port() && parseProcPort(fields[2]) == server {
				return true
			}
		}
	}
	return false
}

// parseProcPort returns the port of an address in the format of /proc/net/tcp, such as 0201D20A:1F90.
func parseProcPort(address string) uint16 {
	_, text, _ := strings.Cut(address, ":")
	number, _ := strconv.ParseUint(text, 16, 16)
	return uint16(number)
}

// runCommands runs command once for each line of arguments, and stops at the first failure.
func runCommands(command string, lines ...string) error {
	for _, line := range lines {
		out, err := exec.Command(command, strings.Fields(line)...).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%s %s: %w: %s", command, line, err, out)
		}
	}
	return nil
}
