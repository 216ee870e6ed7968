package bench

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/brokershim"
)

func TestSampleAgreesWithGetrusage(t *testing.T) {
	used := func() (cpu time.Duration, peak int64) {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			t.Fatal(err)
		}
		return time.Duration(u.Utime.Nano() + u.Stime.Nano()), u.Maxrss << 10
	}
	before, _ := used()
	s, err := SampleProcess(os.Getpid())
	after, peak := used()
	const tick = 50 * time.Millisecond // running threads are accounted at timer ticks
	if err != nil || s.CPU <= 0 || s.CPU < before-tick || s.CPU > after+tick || s.RSSBytes < 1<<20 || s.RSSBytes > 2*peak {
		t.Errorf("sample = %+v, %v; want %v to %v and up to %d bytes", s, err, before, after, peak)
	}
}

func TestProcessesAreMeasuredSeparatelyUntilOneExits(t *testing.T) {
	t.Parallel()
	idle := exec.Command("sleep", "600")
	if err := idle.Start(); err != nil {
		t.Fatal(err)
	}
	stop := func() {
		_ = idle.Process.Kill()
		_ = idle.Wait()
	}
	kill := make(chan func(), 1)
	s := openFaulty(t, Produce, brokershim.On(func(req *kmsg.ProduceRequest, forward brokershim.Forward) kmsg.Response {
		if len(kill) > 0 {
			(<-kill)()
		}
		return forward(req)
	}))
	t.Cleanup(func() { _ = idle.Process.Kill() })
	load := Load{Records: 50, InFlight: 1, PIDs: []int{os.Getpid(), idle.Process.Pid}}
	r := mustMeasure(t, s, load)
	own, other := r.Processes[0], r.Processes[1]
	if own.CPUMicrosPerRecord <= 0 || other.PID != idle.Process.Pid || other.PeakRSSBytes >= own.PeakRSSBytes ||
		r.Brokers.CPUSeconds != own.CPUSeconds+other.CPUSeconds || r.Brokers.PeakRSSBytes != own.PeakRSSBytes+other.PeakRSSBytes {
		t.Errorf("processes = %+v, sum = %+v", r.Processes, r.Brokers)
	}
	kill <- stop
	if r, err := s.Measure(t.Context(), load); r == nil || err == nil || !strings.Contains(err.Error(), "is not running") {
		t.Errorf("after the exit of a process: Measure = %+v, %v; want a result and an error", r, err)
	}
}
