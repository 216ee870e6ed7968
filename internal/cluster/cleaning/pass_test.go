package cleaning

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/storage/pacing"
)

// timeSteps returns how long concurrent passes take for a number of steps each, at 1000 bytes per
// second.
func timeSteps(t *testing.T, passes, steps int, stepBytes int64) time.Duration {
	v := settings.Defaults().With(map[string]string{"log.cleaner.io.max.bytes.per.second": "1000"})
	c := New(Config{Settings: func() *settings.Values { return &v }})
	defer c.Close()
	pacer := pacing.New(pacing.Config{Now: time.Now, After: time.After})

	began := time.Now()
	var running sync.WaitGroup
	for range passes {
		running.Go(func() {
			room, task := NewRoom(&fakeDisk{}), pacer.Start(t.Context())
			for range steps {
				if err := c.step(room, task, stepBytes, 0); err != nil {
					t.Error(err)
				}
			}
		})
	}
	running.Wait()
	return time.Since(began)
}

func TestPassesShareTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if took := timeSteps(t, 2, 100, 50); took.Round(time.Second) != 10*time.Second {
			t.Errorf("10,000 bytes took %v, want 10s", took)
		}
	})
}

// A step that was sized for a higher rate must not stop all passes, and the closing of its replica,
// for as long as it would take at the new rate.
func TestLoweredCleanerRateLeavesNoDebt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if took := timeSteps(t, 1, 1, cleanStepBytes); took > time.Second {
			t.Errorf("the step took %v", took)
		}
	})
}
