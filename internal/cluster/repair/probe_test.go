package repair

import (
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

func TestProbeFailsWhileWritesHangOrFail(t *testing.T) {
	for _, fault := range []errfs.Fault{{Hang: true}, {Errno: syscall.EIO}} {
		synctest.Test(t, func(t *testing.T) {
			var disk errfs.Faults
			var recoveries atomic.Int32
			p := NewProbe(ProbeConfig{
				FS: errfs.Wrap(memfs.New(), &disk), Dir: "/", Logger: slog.New(slog.DiscardHandler),
				OnRecovered: func() { recoveries.Add(1) },
			})
			disk.Set(fault)
			go p.Run(t.Context())

			time.Sleep(probeMisses*probeInterval + probeInterval/2)
			early := p.Failing()
			time.Sleep(probeInterval)
			if early || !p.Failing() {
				t.Errorf("%v: failing = %t before the timeout and %t after it", fault, early, p.Failing())
			}

			disk.Set()
			time.Sleep(2 * probeInterval)
			if p.Failing() || recoveries.Load() != 1 {
				t.Errorf("%v: failing = %t after %d recoveries", fault, p.Failing(), recoveries.Load())
			}
		})
	}
}
