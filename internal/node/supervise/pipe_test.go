//go:build unix

package supervise

import (
	"bytes"
	"encoding/json"
	"os"
	"reflect"
	"syscall"
	"testing"

	"github.com/drm-cluster/drm/cluster"
)

// openReportPipe returns both ends of a report pipe within this process. The worker's end is opened with OpenPipe.
func openReportPipe(t *testing.T) (*reportReader, *Pipe) {
	t.Helper()
	reader, end, err := newReportPipe()
	if err != nil {
		t.Fatal(err)
	}
	fd, err := syscall.Dup(int(end.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	end.Close()
	writer, err := OpenPipe(fd)
	if err != nil {
		t.Fatal(err)
	}
	return reader, writer
}

// lastReport returns the worker's latest report about its only node.
func lastReport(r *reportReader) cluster.LeaseReport {
	if g := r.readLatest()[0]; g != nil {
		return g.LeaseReport
	}
	return cluster.LeaseReport{}
}

func TestReportPipe(t *testing.T) {
	reader, writer := openReportPipe(t)
	if got := lastReport(reader); !reflect.DeepEqual(got, cluster.LeaseReport{}) {
		t.Errorf("before anything was said: %+v", got)
	}
	want := cluster.LeaseReport{Term: 1<<47 - 1, Named: 9, Live: []cluster.Span{{First: 0, Last: 3}, {First: 8, Last: 8}}, Deadline: 1<<62 + 1}
	writer.Report(cluster.LeaseReport{Term: 1, Named: 1, Deadline: 1})
	writer.Report(want)
	for range 2 {
		if got := lastReport(reader); !reflect.DeepEqual(got, want) {
			t.Errorf("the worker said %+v, the supervisor understood %+v", want, got)
		}
	}
}

// An etcd configuration may exceed PIPE_BUF, and lease reports may be interleaved with its chunks.
func TestEtcdConfigIsSentOverThePipe(t *testing.T) {
	reader, writer := openReportPipe(t)
	want := EtcdConfig{Endpoints: []string{"https://etcd:2379"}, Password: "secret", Roots: bytes.Repeat([]byte("root"), 5000)}
	writer.Report(cluster.LeaseReport{Term: 7, Named: 1, Deadline: 1})
	results := make(chan error, 1)
	go func() { results <- writer.NewChannel().SendConfig(want) }()
	for n := 0; len(results) == 0; n++ {
		writer.Report(cluster.LeaseReport{Term: 7, Named: n, Deadline: 1})
		reader.readLatest()
	}
	if err := <-results; err != nil {
		t.Fatal(err)
	}
	var got EtcdConfig
	if node := reader.readLatest()[1]; node == nil || !node.configComplete || json.Unmarshal(node.etcdConfig, &got) != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the supervisor understood %+v", node)
	}
	if lastReport(reader).Term != 7 {
		t.Errorf("of the other node it understood %+v", lastReport(reader))
	}
}

// A suspended supervisor reads nothing. Its worker must not block, and its reports must be readable again once the pipe
// has room.
func TestUnreadReportPipeDoesNotBlock(t *testing.T) {
	reader, writer := openReportPipe(t)
	for n := range 10_000 { // five times the pipe's capacity
		writer.Report(cluster.LeaseReport{Term: 7, Named: n, Deadline: 1})
	}
	if got := lastReport(reader); got.Term != 7 || got.Named < 500 {
		t.Errorf("from the reports that fitted into the pipe, the supervisor read %+v", got)
	}
	writer.Report(cluster.LeaseReport{Term: 7, Named: 10_000, Deadline: 2})
	if got := lastReport(reader); got.Named != 10_000 || got.Deadline != 2 {
		t.Errorf("after there was room again, the supervisor understood %+v", got)
	}
}

func TestLifelineInProcess(t *testing.T) {
	end, hold, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	fd, err := syscall.Dup(int(end.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	end.Close()
	gone, release, err := OpenLifeline(fd)
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-gone:
		t.Error("gone while the other end is open")
	default:
	}
	hold.Close()
	<-gone
	release()
}
